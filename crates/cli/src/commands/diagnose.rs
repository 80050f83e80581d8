//! `wolfpack diagnose`: collects the data needed to investigate an incident into one archive. It takes
//! only listed settings, what a viewer may see, and the logs of programs that quote no application.
//! Anything that still looks like a secret is redacted.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use wolfpack_admin::api::Request;
use wolfpack_host::Program;
use wolfpack_kinds::redaction::Secrets;
use wolfpack_types::caller::Right;
use wolfpack_types::membership::{REMOTE_WITNESS, shown_place};

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;
use crate::setup::{Places, as_root, make_directory, write_secret};

/// What a tool says may be long; more than this is of no use.
const BYTES_MAX: usize = 32 << 20;
/// In place of what was taken out.
const REMOVED: &str = "(removed)";
/// Names that have these words in them are names of secrets. (Letters and digits alone are compared.)
const WITHIN: [&str; 12] = [
    "passw",
    "passphrase",
    "secret",
    "token",
    "credential",
    "privatekey",
    "apikey",
    "accesskey",
    "sharedkey",
    "authorization",
    "community",
    "psk",
];
/// And those that end so.
const AT_THE_END: [&str; 3] = ["pass", "pwd", "pw"];
/// The property with what an application finds in its environment.
const ENVIRONMENT: &str = "environment";

/// What is asked of tools, and the file that keeps the answer.
const TOOLS: [(&str, &str); 15] = [
    ("kernel.txt", "journalctl -k -b -o short-monotonic -n 20000"),
    (
        "units.txt",
        "systemctl show wolfpack* -p Id,ActiveState,SubState,Result,NRestarts,StateChangeTimestamp,\
         ExecMainStatus,DropInPaths,MemoryCurrent,TasksCurrent",
    ),
    ("versions.txt", "uname -a"),
    ("package.txt", "dpkg-query -W wolfpack libiscsi7 nftables systemd"),
    ("addresses.txt", "ip -s address"),
    ("routes.txt", "ip route show table all"),
    ("sockets.txt", "ss -lnptu"),
    ("filter.txt", "nft list ruleset"),
    ("disks.txt", "lsblk -o NAME,SIZE,TYPE,TRAN,FSTYPE,MOUNTPOINT,MODEL,WWN"),
    ("mapper.txt", "dmsetup table"),
    ("mounts.txt", "findmnt -o TARGET,SOURCE,FSTYPE,VFS-OPTIONS"),
    ("memory.txt", "free -m"),
    ("load.txt", "uptime"),
    ("clock.txt", "timedatectl"),
    ("processes.txt", "ps -eo pid,ppid,cls,rtprio,stat,etimes,rss,comm"),
];

/// The journal's entries that are packed. Monitors, jobs, rehearsals and the notifier pass on what applications
/// and scripts print, so of the guard's unit only the guard counts.
const JOURNAL: [&str; 8] = [
    "_CMDLINE=/usr/sbin/wolfpack-resmon --guard --config /etc/wolfpack/wolfpack.toml",
    "_SYSTEMD_UNIT=wolfpackd.service",
    "_SYSTEMD_UNIT=wolfpack-api.service",
    "_SYSTEMD_UNIT=wolfpack-mirror.service",
    // The tunnels of mirrors, whose units have a number.
    "SYSLOG_IDENTIFIER=wolfpack-mirror",
    "_SYSTEMD_UNIT=wolfpack-sentry.service",
    "UNIT=wolfpackd.service",
    "UNIT=wolfpack-guard.service",
];
/// The settings whose values are packed. `*` stands for any last name.
const HARMLESS: &str = "node cluster_key state_dir run_dir plugin_dir port loop profile quorum times.* \
    network.name network.interface network.role network.priority network.reach network.encrypt \
    peer.id peer.name peer.addresses.* peer.over.* peer.public_key peer.since \
    peer.fence.agent peer.fence.action peer.fence.secrets peer.fence.timeout_ms witness.exclusion \
    recorder.size_mib security.level security.cipher security.key_log \
    log.level log.other_nodes log.share_warnings iscsi.initiator iscsi.secret_file watchdog.device";

/// Makes the archive.
pub(crate) fn run(
    session: &Session,
    output: &mut Output,
    file: Option<&Path>,
) -> Result<(), Failure> {
    as_root("read the logs of the cluster")?;
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs());
    let name = format!("wolfpack-{}-{seconds}", crate::setup::machine::host_name());
    let file = file.map_or_else(|| PathBuf::from(format!("{name}.tar.gz")), Path::to_owned);
    if file.exists() {
        let what = format!("{} already exists", file.display());
        return Err(Failure::new(Exit::Invalid, what, "use the name of a new file"));
    }
    let work = std::env::temp_dir().join(format!("{name}-{}", std::process::id()));
    let place = work.join(&name);
    // Anybody can make a directory of this name: one that is there already is not used.
    let made = fs::DirBuilder::new().mode(0o700).create(&work);
    made.map_err(|e| {
        let what = format!("cannot create {}: {e}", work.display());
        Failure::new(Exit::Invalid, what, "remove it, or set TMPDIR to another directory")
    })?;
    make_directory(&place, 0o700)?;
    let packed = collect(session, output, &place).and_then(|()| pack(&work, &name, &file));
    // What is left behind is for root alone.
    let _ = fs::remove_dir_all(&work);
    packed?;
    let shown = file.display();
    let text = format!(
        "{shown} contains logs, settings and states of this node, but no keys or output of \
         applications. Check it before you share it. Create one on each node"
    );
    output.local(&json!({ "reply": "diagnosis", "file": file }), &text)
}

fn collect(session: &Session, output: &mut Output, place: &Path) -> Result<(), Failure> {
    let keep = |file: &str, text: &str| write_secret(&place.join(file), text);
    output.progress("asking the service");
    for (file, request) in [
        ("status.json", Request::ClusterStatus),
        ("quorum.json", Request::QuorumExplain),
        ("networks.json", Request::NetworkStatus { network: None, paths: true }),
        ("driver.json", Request::NetworkDriver),
        ("objects.json", Request::ObjectLog),
    ] {
        let said = match session.ask(&request) {
            Ok(mut reply) => {
                wolfpack_admin::hiding::hide(&mut reply, Right::Viewer, "");
                serde_json::to_value(&reply).unwrap_or_default()
            }
            Err(e) => json!({ "failure": e.what }),
        };
        keep(file, &serde_json::to_string_pretty(&without_secrets(said)).unwrap_or_default())?;
    }
    output.progress("reading logs and states");
    // A check or a fencing agent may have printed one.
    let mut given = Secrets::default();
    for r in session.service().summary().map(|status| status.resources).unwrap_or_default() {
        given.add_resource(&r.kind, &r.properties);
    }
    let is_file = |path: &&str| Path::new(path).is_file();
    let given = given.with_files(|path| {
        Some(wolfpack_host::read_config(Some(path).filter(is_file)?.as_ref()).ok()?.into())
    });
    let mut journal = vec!["journalctl", "-o", "short-iso-precise", "-n", "20000"];
    journal.extend(JOURNAL.into_iter().flat_map(|entries| ["+", entries]).skip(1));
    let tools = TOOLS.map(|(file, command)| (file, Vec::from_iter(command.split(' '))));
    for (file, command) in tools.into_iter().chain([("journal.txt", journal)]) {
        keep(file, &scrubbed(&given.hide(&said(&command))))?;
    }
    let places = Places::default();
    for name in ["events.jsonl.1", "events.jsonl", "events-others.jsonl"] {
        if let Ok(text) = fs::read_to_string(places.state.join(name)) {
            keep(name, &events(&text))?;
        }
    }
    for path in [places.config.clone(), wolfpack_types::config::joined_path(&places.config)] {
        let (Ok(text), Some(name)) = (wolfpack_host::read_config(&path), path.file_name()) else {
            continue;
        };
        keep(&name.to_string_lossy(), &settings(&text))?;
    }
    Ok(())
}

fn said(command: &[&str]) -> String {
    let tool = Program::new(command[0]).args(&command[1..]);
    match tool.timeout(Duration::from_mins(2)).output() {
        Ok(output) => {
            output.stdout[..output.stdout.floor_char_boundary(BYTES_MAX)].to_owned()
                + &output.stderr
        }
        Err(e) => format!("'{}' cannot be run: {e}\n", command[0]),
    }
}

fn pack(work: &Path, name: &str, file: &Path) -> Result<(), Failure> {
    let failed = |why: String| {
        Failure::new(Exit::Internal, format!("{} cannot be written: {why}", file.display()), "")
    };
    // Made here, as tar would let everybody read it.
    let archive = OpenOptions::new().write(true).create_new(true).mode(0o600).open(file);
    let archive = archive.map_err(|e| failed(e.to_string()))?;
    let tar = Program::new("tar").args(["-czf", "-", "-C"]).arg(work).arg(name);
    let Err(why) = tar.with(|tar| tar.stdout(archive)).timeout(Duration::from_mins(10)).run()
    else {
        return Ok(());
    };
    // Half an archive is of no use; why there is no whole one is what is to be said.
    let _ = fs::remove_file(file);
    Err(failed(why.to_string()))
}

/// Whether something of this name is a secret.
fn is_secret(name: &str) -> bool {
    let plain: String = name.to_lowercase().chars().filter(|c| c.is_alphanumeric()).collect();
    WITHIN.iter().any(|word| plain.contains(word)) || AT_THE_END.iter().any(|w| plain.ends_with(w))
}

/// Values whose names say that they are secrets are taken out, and those in command lines.
fn without_secrets(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let clean = |(name, value): (String, Value)| {
                let value = match value {
                    _ if is_secret(&name) => REMOVED.into(),
                    Value::String(text) if name == ENVIRONMENT => environment(&text).into(),
                    value => without_secrets(value),
                };
                (name, value)
            };
            Value::Object(fields.into_iter().map(clean).collect())
        }
        Value::Array(all) => Value::Array(all.into_iter().map(without_secrets).collect()),
        Value::String(text) => Value::String(scrubbed(&text)),
        other => other,
    }
}

/// `NAME=VALUE;NAME=VALUE`: where applications are given their passwords. The names stay.
fn environment(text: &str) -> String {
    let names = text.split(';').map(|entry| match entry.split_once('=') {
        Some((name, _)) => format!("{name}={REMOVED}"),
        // The rest of a value, perhaps.
        None if entry.trim().is_empty() => String::new(),
        None => REMOVED.to_owned(),
    });
    names.collect::<Vec<_>>().join(";")
}

/// Events, one JSON object on each line.
fn events(text: &str) -> String {
    let clean = |line: &str| match serde_json::from_str(line) {
        Ok(event) => format!("{}\n", without_secrets(event)),
        // The last one may be half written.
        Err(_) => scrubbed(line),
    };
    text.split_inclusive('\n').map(clean).collect()
}

/// `password=x`, `--password x`, `"secret": "x y"`, `//user:x@host` in any text. Rather too much is taken out
/// than too little.
fn scrubbed(text: &str) -> String {
    text.split_inclusive('\n').map(scrubbed_line).collect()
}

fn scrubbed_line(line: &str) -> String {
    let mut out = String::with_capacity(line.len());
    let mut rest = line;
    while let Some(first) = rest.chars().next() {
        // Earlier releases have logged it whole.
        if rest.starts_with(REMOTE_WITNESS) {
            let end = rest.find(|c| !is_of_name(c) && c != ':').unwrap_or(rest.len());
            out.push_str(shown_place(&rest[..end]));
            rest = &rest[end..];
            continue;
        }
        let name = rest.find(|c| !is_of_name(c)).unwrap_or(rest.len());
        if name == 0 {
            let taken = out_of_url(rest, &mut out).unwrap_or_else(|| {
                out.push(first);
                first.len_utf8()
            });
            rest = &rest[taken..];
            continue;
        }
        let (name, after) = rest.split_at(name);
        out.push_str(name);
        rest = after;
        let Some(before) = gap(name, after) else { continue };
        let follows = &after[before..];
        let length = value(&after[before..]);
        let length = match name.to_lowercase().as_str() {
            // Of a unit or an application: the rest of the line.
            ENVIRONMENT => follows.trim_end().len(),
            "-u" | "--user" if follows[..length].contains(':') => length,
            _ if is_secret(name) => length,
            _ => 0,
        };
        if length > 0 {
            out.push_str(&after[..before]);
            out.push_str(REMOVED);
            rest = &after[before + length..];
        }
    }
    out
}

fn is_of_name(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '-' | '.')
}

/// Where the value of a name begins, if one follows.
fn gap(name: &str, after: &str) -> Option<usize> {
    let blanks = [' ', '\t'];
    // In JSON, perhaps within a text.
    let unquoted = after.trim_start_matches(['\\', '"', '\'']).trim_start_matches(blanks);
    let value = match unquoted.strip_prefix(['=', ':']) {
        Some(value) => value.trim_start_matches(['=', ':', '>']).trim_start_matches(blanks),
        None if name.starts_with('-') && after.starts_with(blanks) => {
            after.trim_start_matches(blanks)
        }
        None => return None,
    };
    Some(after.len() - value.len())
}

/// The length of a value: to the next blank or semicolon that is not within quotes.
fn value(text: &str) -> usize {
    let mut quote = None;
    let mut escaped = false;
    let mut bearer = text.get(..7).is_some_and(|word| word.eq_ignore_ascii_case("bearer "))
        || text.get(..6).is_some_and(|word| word.eq_ignore_ascii_case("basic "));
    for (at, c) in text.char_indices() {
        match c {
            '\n' => return at,
            _ if escaped => escaped = false,
            // One before a quote belongs to a text within a text.
            '\\' => escaped = quote.is_some() || !text[at + 1..].starts_with(['"', '\'']),
            _ if quote == Some(c) => quote = None,
            _ if quote.is_some() => {}
            '"' | '\'' => quote = Some(c),
            ' ' if bearer => bearer = false,
            ' ' | '\t' | ';' => return at,
            _ => {}
        }
    }
    text.len()
}

/// `://user:password@`: writes it without the password; how much of the text that was.
fn out_of_url(text: &str, out: &mut String) -> Option<usize> {
    let authority = text.strip_prefix("://")?;
    let authority = authority.split([' ', '\t', '\n', '"', '\'']).next()?;
    let at = authority.rfind('@')?;
    let colon = authority[..at].find(':')?;
    let (port, path) = authority[colon + 1..at].split_once('/').unwrap_or_default();
    if !port.is_empty() && port.bytes().all(|digit| digit.is_ascii_digit()) && !path.is_empty() {
        return None;
    }
    out.push_str("://");
    out.push_str(&authority[..=colon]);
    out.push_str(REMOVED);
    Some("://".len() + at)
}

/// A configuration with only the values that are known to be harmless.
fn settings(text: &str) -> String {
    let Ok(mut file) = text.parse::<toml::Table>() else {
        return "(omitted: it cannot be parsed, and may contain secrets)\n".into();
    };
    file.iter_mut().for_each(|(name, value)| keep_harmless(name, value));
    toml::to_string(&file).unwrap_or_default()
}

fn keep_harmless(path: &str, value: &mut toml::Value) {
    let any_name = path.rsplit_once('.').map(|(table, _)| format!("{table}.*"));
    match value {
        toml::Value::Table(table) => {
            table.iter_mut().for_each(|(name, v)| keep_harmless(&format!("{path}.{name}"), v));
        }
        toml::Value::Array(all) => all.iter_mut().for_each(|item| keep_harmless(path, item)),
        toml::Value::String(place) if ["witness.disk", "witness.share"].contains(&path) => {
            *place = scrubbed(shown_place(place.trim()));
        }
        _ if HARMLESS.split(' ').any(|it| it == path || Some(it) == any_name.as_deref()) => {}
        _ => *value = REMOVED.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn the_archive_is_for_its_owner_alone_and_whole_or_not_there() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("out.tar.gz");
        pack(dir.path(), "nothing", &file).unwrap_err();
        assert!(!file.exists());
        fs::create_dir(dir.path().join("logs")).unwrap();
        fs::write(dir.path().join("logs/a"), "words").unwrap();
        pack(dir.path(), "logs", &file).unwrap();
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        let list = Program::new("tar").arg("-tzf").arg(&file).output().unwrap();
        assert!(list.stdout.contains("logs/a"), "{list:?}");
        let whole = fs::read(&file).unwrap();
        pack(dir.path(), "logs", &file).unwrap_err();
        assert_eq!(fs::read(&file).unwrap(), whole, "what is there stays");
    }

    #[test]
    fn secrets_stay_here() {
        let said = json!({
            "properties": { "command": "/bin/site --port 80 --password hunter2 x", "db_password": "hunter2" },
            "list": [{ "api_token": 5 }],
            "public_key": "ab",
        });
        let text = without_secrets(said).to_string();
        assert!(!text.contains("hunter2") && !text.contains('5'), "{text}");
        assert!(text.contains("--port 80 --password (removed) x") && text.contains("ab"), "{text}");
        let line = "witness=wolfpack-witness1-fd00::9-3345-SECRET0 x";
        assert_eq!(scrubbed(line), "witness=wolfpack-witness1-fd00::9-3345 x");
        let log = "a: started with PASSWORD=hunter2 and secret: hunter2\nthe lease of b\n";
        let clean = scrubbed(log);
        assert_eq!(
            clean,
            "a: started with PASSWORD=(removed) and secret: (removed)\nthe lease of b\n"
        );
        let said = json!({ "properties": { "environment": "PORT=80;DB_URL=hunter2;x;" } });
        let text = without_secrets(said).to_string();
        assert!(text.contains("PORT=(removed);DB_URL=(removed);(removed);"), "{text}");
    }

    #[test]
    fn only_harmless_settings_are_packed() {
        let file = r#"
            node = "kept"
            mistyped = "hunter2"
            times = { lease_ms = 901 }
            iscsi = { user = "hunter2", secret = "hunter2", initiator = "kept" }
            witness = { disk = "wolfpack-witness1-10.0.0.9-3345-hunter2", share = "iscsi://u%hunter2@kept/t/1" }
            [[peer]]
            addresses = { lan = "kept" }
            fence = [{ agent = "kept", options = { ip = "hunter2", pin = 4711 } }]
        "#;
        let clean = settings(file);
        assert!(!clean.contains("hunter2") && !clean.contains("4711"), "{clean}");
        assert_eq!(clean.matches("kept").count(), 5, "{clean}");
        assert!(clean.contains("901") && clean.contains("10.0.0.9-3345"), "{clean}");
        assert!(!settings("pw = hunter2").contains("hunter2"));
    }

    #[test]
    fn the_guard_is_found_by_the_command_of_its_unit() {
        let unit = include_str!("../../../../systemd/wolfpack-guard.service");
        assert!(unit.lines().any(|line| line == JOURNAL[0].replace("_CMDLINE", "ExecStart")));
    }

    #[test]
    fn however_a_password_is_written_it_stays_here() {
        for text in [
            "PORT=80;DB_PASSWORD=hunter2",
            "password = hunter2",
            "password\t=\thunter2",
            r#"{"a":{"password":"hunter2"}}"#,
            r#"{"text":"run {\"password\": \"hunter2\"}"}"#,
            "pass=hunter2",
            "pw=hunter2",
            "DB_PWD:hunter2",
            "dbPass=hunter2",
            "api_key=hunter2&x=1",
            "snmp community=hunter2",
            "Authorization: Bearer hunter2",
            "curl -u admin:hunter2 http://x/",
            "curl --user=admin:hunter2 http://x/",
            "https://u:hunter2@host/path",
            "DB=postgres://u:a:hunter2@host",
            "--password \"my hunter2\" -x",
            "--password 'my hunter2'",
            r#"said "{\"password\": \"my hunter2\"}""#,
            "password=my\\ hunter2",
            "password='hunter2",
            "Environment=A=b C=hunter2",
            "a: {secret => 'hunter2'}",
        ] {
            for line in [text.to_owned(), format!("{text}\nmore"), events(text)] {
                let clean = scrubbed(&line);
                assert!(!clean.contains("hunter2"), "{text}: {clean}");
                assert!(!line.ends_with("more") || clean.ends_with("\nmore"), "{text}: {clean}");
            }
            let event = json!({ "text": text, "kind": { "command": text } }).to_string();
            assert!(!events(&event).contains("hunter2"), "{event}");
        }
        // What is needed to find out what happened stays.
        for text in [
            "the token is over; node 'b' has passed on\n",
            "network 'private': up, public_key=ab, key: 0x5 10:04:05\n",
            "http://host:80/path@x user: bob ä -u x\n",
        ] {
            assert_eq!(scrubbed(text), text);
        }
    }
}
