//! Follows what configuration files and scripts name. A server has closed these files long ago.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use wolfpack_host::script;
use wolfpack_resource::equipment::PATH;

use super::paths::Use;
use super::{Observer, Recollection};
use crate::machine::files::name_of;
use crate::needs::{Kind, Thing, aspect};
use crate::text;

/// Of files outside `/etc` that are searched.
const EXTENSIONS: [&str; 15] = [
    "conf",
    "cnf",
    "cfg",
    "ini",
    "env",
    "toml",
    "yaml",
    "yml",
    "json",
    "xml",
    "properties",
    "service",
    "sh",
    "py",
    "php",
];
const PYTHON_MODULES: [&str; 2] =
    ["/usr/lib/python3/dist-packages", "/usr/local/lib/python3*/dist-packages"];

impl Observer<'_> {
    pub(super) fn line(&mut self, line: &str, because: &str) {
        // The application does not need all that its search path has.
        if line.trim_start().trim_start_matches("export ").starts_with("PATH=") {
            return;
        }
        text::paths(line).for_each(|path| self.pattern(path, because));
        for word in script::names(line) {
            if self.hosts.contains(word) {
                self.want(Thing(Kind::Host, word.into()), &[aspect::VALUE], false, because);
            }
        }
    }

    /// A program that is given its main configuration file often reads the others in that directory.
    pub(super) fn beside_configuration(&mut self, command: &str, because: &str) {
        for file in text::paths(command).filter(|path| {
            path.starts_with("/etc/") && path.ends_with(".conf") && path.matches('/').count() > 3
        }) {
            self.follow(&Path::new(file).with_file_name(""), Use::Named, because);
        }
    }

    fn pattern(&mut self, pattern: &str, because: &str) {
        let Some((before, _)) = pattern.split_once('*') else {
            return self.follow(pattern.as_ref(), Use::Named, because);
        };
        // Elsewhere a pattern may stand for any number of files, or be the beginning of a comment.
        if ["/etc/", "/usr/", "/opt/"].iter().any(|top| before.starts_with(top))
            && !pattern.contains("**")
        {
            for path in glob::glob(pattern).into_iter().flatten().flatten() {
                self.follow(&path, Use::Named, because);
            }
        } else if let Some((directory, _)) = before.rsplit_once('/') {
            self.follow(directory.as_ref(), Use::Named, because);
        }
    }

    pub(super) fn scan(&mut self, path: &Path) {
        let extension = name_of(path)
            .rsplit_once('.')
            .map(|(_, extension)| extension.to_lowercase())
            .unwrap_or_default();
        let is_script = ["sh", "py"].contains(&&*extension)
            || path.metadata().is_ok_and(|about| about.permissions().mode() & 0o100 != 0);
        // A package's script names what its package depends on, and much that it does without.
        let is_searched = if is_script {
            path.canonicalize().is_ok_and(|real| self.machine.packages.owner_of(&real).is_none())
        } else {
            path.starts_with("/etc") || EXTENSIONS.contains(&&*extension)
        };
        let Some(file) = is_searched.then(|| self.machine.files.text(path)).flatten() else {
            return;
        };
        self.found.fingerprint += &file.digests;
        let Some(plain) = file.plain.as_ref().filter(|plain| !plain.contains("-----BEGIN ")) else {
            return;
        };
        let because = format!("named in {}", path.display());
        let travels = self.travels(path);
        let is_shell = extension == "sh"
            || plain
                .lines()
                .next()
                .is_some_and(|first| first.starts_with("#!") && first.contains("sh"));
        let mut commands = BTreeSet::new();
        for line in script::statements(plain) {
            self.line(line, &because);
            for name in text::neighbours(line) {
                let beside = path.with_file_name(name);
                if name.contains('*') || beside.exists() {
                    self.pattern(&beside.to_string_lossy(), &because);
                }
            }
            // In a secret file, what looks like a host may be a password, which a name server must not see.
            let bare = text::endpoints(line)
                .filter(|(host, _)| !file.is_secret || host.parse::<IpAddr>().is_ok());
            // The URLs of a markup language only name its vocabulary.
            for (host, port) in bare.chain(
                text::urls(line)
                    .filter(|_| !line.contains(['<', '>']) && !line.starts_with("Documentation=")),
            ) {
                self.endpoint(host, port, &because);
            }
            self.named_addresses
                .extend(script::names(line).filter(|_| travels).flat_map(str::parse::<IpAddr>));
            match script::names(line).next() {
                Some("import" | "from") if is_script => self.imports(path, line, &because),
                Some(first)
                    if is_shell || first.ends_with("_command") || first.starts_with("Exec") =>
                {
                    commands.extend(script::names(line))
                }
                _ => {}
            }
        }
        for program in commands.into_iter().filter_map(|word| {
            PATH.split(':').map(|top| Path::new(top).join(word)).find(|place| place.is_file())
        }) {
            let name = name_of(&program);
            self.line(
                &format!("{} /etc/{name}.conf /etc/{name}/{name}.conf", program.display()),
                &because,
            );
        }
    }

    fn imports(&mut self, script: &Path, line: &str, because: &str) {
        let names = script::names(line)
            .skip(1)
            .take_while(|word| *word != "import")
            .filter_map(|word| word.split('.').next());
        let beside = script.with_file_name("");
        for name in names.filter(|name| !name.is_empty()) {
            for top in PYTHON_MODULES.into_iter().chain(beside.to_str()) {
                self.pattern(&format!("{top}/{name}.py"), because);
                self.pattern(&format!("{top}/{name}/__init__.py"), because);
            }
        }
    }

    /// The places where programs look without being told.
    pub(super) fn conventions(&mut self, recollection: &Recollection) {
        let programs = Vec::from_iter(
            recollection.code.keys().filter(|(how, _)| *how == Use::Program).map(|(_, path)| path),
        );
        let units = self.subject.units.iter().map(|unit| unit.trim_end_matches(".service"));
        for name in programs.iter().map(|program| name_of(program)).chain(units) {
            self.line(
                &format!("/etc/default/{name} /etc/{name}.conf /etc/{name} /etc/cron.d/{name}"),
                &format!("read by {name}"),
            );
        }
        for program in programs {
            let profile = program.to_string_lossy()[1..].replace('/', ".");
            for top in ["/etc/apparmor.d", "/etc/apparmor.d/local"] {
                self.want(
                    Thing(Kind::File, format!("{top}/{profile}")),
                    &[aspect::CONTENT],
                    false,
                    "a profile of AppArmor",
                );
            }
        }
        if recollection.code.keys().any(|(_, path)| {
            ["libssl", "libgnutls"].iter().any(|name| name_of(path).starts_with(name))
        }) {
            self.pattern(
                "/usr/local/share/ca-certificates/*.crt",
                "an authority that programs trust",
            );
        }
        let authorities = self
            .queue
            .iter()
            .filter(|(path, ..)| path.starts_with("/usr/local/share/ca-certificates"));
        for name in
            Vec::from_iter(authorities.map(|(path, ..)| name_of(path).replace(".crt", ".pem")))
        {
            self.want(
                Thing(Kind::Link, format!("/etc/ssl/certs/{name}")),
                &[],
                false,
                "made by update-ca-certificates",
            );
        }
        let environments = self.queue.iter().filter(|(path, ..)| {
            !self.travels(path)
                && path.with_file_name("").ends_with("bin")
                && path.with_file_name("../pyvenv.cfg").exists()
        });
        let patterns: BTreeSet<PathBuf> = environments
            .filter_map(|(path, ..)| {
                Some(path.parent()?.with_file_name("lib/python3*/site-packages"))
            })
            .collect();
        for modules in patterns
            .iter()
            .flat_map(|pattern| glob::glob(&pattern.to_string_lossy()))
            .flatten()
            .flatten()
        {
            self.want(
                super::paths::thing(Kind::Directory, &modules),
                &[aspect::ENTRIES],
                false,
                "the modules of Python",
            );
        }
    }
}
