//! `wolfpack notify`: the receivers of notifications. `wolfpack-notify` on the nodes sends them.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Read};
use std::time::{Duration, Instant};

use clap::{ArgGroup, Args, Subcommand};
use serde::de::DeserializeOwned;
use serde_json::json;
use wolfpack_admin::api::Request;
use wolfpack_admin::notify::{self, Channel, Format, Options};
use wolfpack_insight::{receivers, silences};
use wolfpack_kinds::values::parse_duration;
use wolfpack_types::event::Severity;
use wolfpack_types::secrets::Secret;

use crate::exit::{Exit, Failure, keep_named};
use crate::output::Output;
use crate::output::table::{Table, clean};
use crate::session::Session;

/// A notifier gives a receiver 30 s.
const TIMEOUT: Duration = Duration::from_secs(45);
const LOOK: Duration = Duration::from_millis(200);
const LINE_BYTES_MAX: u64 = 16 << 10;

#[derive(Subcommand, Debug)]
pub(crate) enum Notify {
    /// Add a receiver; it is told of incidents, and of problems that open or close
    Add(Box<Add>),
    /// List the receivers and whether messages reach them, mutes and acknowledgements
    List,
    /// Show one receiver, and whether messages reach it
    Show { name: String },
    /// Have every node send a test message, and wait for the results
    Test { name: String },
    /// Remove a receiver
    Remove { name: String },
    /// Send nothing new for a time; problems that are still open then are reported
    Mute {
        /// Such as 30m, 2h or 7d
        #[arg(value_parser = seconds)]
        time: u64,
        /// Only problems with this code or id ('wolfpack problem list')
        #[arg(long, value_name = "PROBLEM")]
        only: Option<String>,
        /// Shown in 'status'
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        comment: String,
    },
    /// End a mute early
    Unmute {
        /// As it was given to 'mute'
        #[arg(long, value_name = "PROBLEM")]
        only: Option<String>,
    },
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("channel").required(true)))]
pub(crate) struct Add {
    name: String,
    /// Post to a chat, ntfy, PagerDuty or your own server; - reads the URL from standard input
    #[arg(long, value_name = "URL", group = "channel")]
    webhook: Option<String>,
    /// For ntfy: the topic, unless the URL has it; - reads it from standard input
    #[arg(long, conflicts_with_all = ["mail", "run"])]
    topic: Option<String>,
    /// json, slack, mattermost, teams, discord, ntfy, google-chat or pagerduty; default: by the URL
    #[arg(long, value_parser = word::<Format>, conflicts_with_all = ["mail", "run"])]
    format: Option<Format>,
    /// For PagerDuty: the integration key; - reads it from standard input
    #[arg(long, value_name = "KEY", conflicts_with_all = ["mail", "run"])]
    routing_key: Option<String>,
    /// Send this header too; can be repeated; - reads it from standard input
    #[arg(long, value_name = "'NAME: VALUE'", conflicts_with_all = ["mail", "run"])]
    header: Vec<String>,
    /// Send mail
    #[arg(long, value_name = "ADDRESS,...", value_delimiter = ',', group = "channel")]
    mail: Vec<String>,
    /// The mail server: smtp://[USER:PASSWORD@]HOST[:PORT] or smtps://...; - reads it from standard input
    #[arg(long, value_name = "URL", default_value = "smtp://localhost", conflicts_with_all = ["webhook", "run"])]
    smtp: String,
    /// The sender of mail; default: wolfpack@ and the domain of the first address
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["webhook", "run"])]
    from: Option<String>,
    /// Run a program as root, with the JSON on its standard input; it must be on every node
    #[arg(long, value_name = "PROGRAM", group = "channel")]
    run: Option<String>,
    /// Send only messages of this severity or above, and the ends of such problems: info, warning or error
    #[arg(long, value_name = "SEVERITY", value_parser = word::<Severity>)]
    min_severity: Option<Severity>,
    /// If the receiver exists, give it these settings; messages that wait for it are kept
    #[arg(long)]
    replace: bool,
    /// Only check it, and say whether it would change anything
    #[arg(long)]
    dry_run: bool,
}

fn word<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    serde_json::from_value(text.trim().to_lowercase().into())
        .map_err(|e| e.to_string().replace("variant", "value"))
}

fn seconds(text: &str) -> Result<u64, &'static str> {
    let seconds = parse_duration(text, Duration::ZERO).map(|time| time.as_secs());
    seconds
        .filter(|&seconds| seconds > 0)
        .ok_or("expected a time with its unit, such as 30m, 2h or 7d")
}

/// Carries out the command.
pub(crate) fn run(session: &Session, output: &mut Output, command: &Notify) -> Result<(), Failure> {
    match command {
        Notify::Add(add) => add.carry_out(session, output),
        Notify::Mute { time, only, comment } => {
            let request = silences::mute(*time, only.as_deref(), comment.clone())?;
            session.change(output, &request, "muted; 'wolfpack status' shows until when")
        }
        Notify::Unmute { only } => session.change(
            output,
            &silences::mute(0, only.as_deref(), String::new())?,
            "the mute has ended",
        ),
        Notify::List => list(session, output, None),
        Notify::Show { name } => list(session, output, Some(name)),
        Notify::Test { name } => test(session, output, name),
        Notify::Remove { name } => session.change(
            output,
            &Request::NotifyRemove { name: name.clone() },
            &format!("receiver '{name}' is removed"),
        ),
    }
}

impl Add {
    fn carry_out(&self, session: &Session, output: &mut Output) -> Result<(), Failure> {
        let name = &self.name;
        let service = session.service();
        let channel = self.channel()?;
        let options = Options {
            min_severity: self.min_severity.filter(|&least| least > Severity::Info),
            format: self.format,
            routing_key: self.routing_key.as_deref().map(secret).transpose()?,
            headers: self.header.iter().map(|line| secret(line)).collect::<Result<_, _>>()?,
        };
        let form = options
            .format_for(&channel)
            .map(|format| format!(" with the format {format}"))
            .unwrap_or_default();
        let stored = if self.replace { service.key(&notify::key(name))? } else { None };
        let same = Ok(Some((channel.clone(), options.clone())));
        let changed = stored.is_none_or(|key| receivers::settings(&key) != same);
        let request =
            Request::NotifyAdd { name: name.clone(), channel, options, replace: self.replace };
        let text = match (changed, self.dry_run) {
            (false, _) => format!("receiver '{name}' has these settings already"),
            (true, true) => format!("receiver '{name}' would be added{form}"),
            (true, false) => {
                format!("receiver '{name}' is added{form}; try it: 'wolfpack notify test {name}'")
            }
        };
        let service = if self.dry_run || !changed { service.dry_run() } else { service };
        let mut reply = json!(service.ask(&request)?);
        reply["changed"] = changed.into();
        output.local(&reply, &text)
    }

    fn channel(&self) -> Result<Channel, Failure> {
        Ok(match (&self.webhook, &self.run) {
            (Some(given), _) => Channel::Webhook {
                url: secret(given)?,
                topic: self.topic.as_deref().map(secret).transpose()?,
            },
            (_, Some(command)) => Channel::Run { command: command.into() },
            (None, None) => Channel::Mail {
                to: self.mail.iter().map(|address| address.trim().into()).collect(),
                from: self.from.clone(),
                server: secret(&self.smtp)?,
            },
        })
    }
}

fn secret(given: &str) -> Result<Secret, Failure> {
    if given != "-" {
        return Ok(given.trim().into());
    }
    let mut line = String::new();
    io::stdin()
        .lock()
        .take(LINE_BYTES_MAX)
        .read_line(&mut line)
        .map_err(|e| Failure::new(Exit::Invalid, format!("cannot read standard input: {e}"), ""))?;
    Ok(line.trim_start_matches('\u{feff}').trim().into())
}

fn list(session: &Session, output: &mut Output, only: Option<&str>) -> Result<(), Failure> {
    let status = session.service().summary()?;
    let notify::NotifyStatus { mut receivers, silent } = status.notifications.unwrap_or_default();
    keep_named(&mut receivers, "notify", only, |receiver| &receiver.name)?;
    let mut table = Table::new(&["RECEIVER", "CHANNEL", "TROUBLE"]);
    for r in &receivers {
        let mut channel = r.channel.clone();
        channel.extend(
            r.format
                .filter(|&format| format != Format::Json)
                .map(|format| format!(", as {format}")),
        );
        channel.extend(r.min_severity.map(|least| format!(", at least {least:?}").to_lowercase()));
        table.row(&[&r.name, &channel, r.trouble.as_deref().unwrap_or("none")]);
    }
    let mut text = if receivers.is_empty() {
        "there are no receivers; add one with 'wolfpack notify add'\n".into()
    } else {
        table.render(0)
    };
    text.extend(silent.iter().map(|node| format!("wolfpack-notify does not run on node {node}\n")));
    for silence in &status.silences {
        let what = if silence.problem.is_empty() { "everything" } else { &silence.problem };
        text += &format!("{} is {}\n", clean(what), silences::in_words(silence));
    }
    let json = json!({ "reply": "receivers", "receivers": receivers, "silent": silent, "silences": status.silences });
    output.local(&json, &text)
}

fn test(session: &Session, output: &mut Output, name: &str) -> Result<(), Failure> {
    session.ask(&Request::NotifyTest { name: name.into() })?;
    let silent = session.service().summary()?.notifications.unwrap_or_default().silent;
    let until = Instant::now() + TIMEOUT;
    let results = loop {
        let results = receivers::tested(&session.service(), name)?;
        if Instant::now() >= until
            || results.iter().all(|(node, r)| r.is_some() || silent.contains(node))
        {
            break results;
        }
        std::thread::sleep(LOOK);
    };
    let unanswered = || {
        Some("wolfpack-notify does not answer; see 'systemctl status wolfpack-notify' there".into())
    };
    let troubles: BTreeMap<String, Option<String>> = results
        .into_iter()
        .map(|(node, r)| (node, r.map_or_else(unanswered, |r| r.trouble)))
        .collect();
    let lines = troubles.iter().map(|(node, why)| {
        format!("from node {node}: {}\n", clean(why.as_deref().unwrap_or("delivered")))
    });
    output.local(
        &json!({ "reply": "notify-test", "troubles": troubles }),
        &lines.collect::<String>(),
    )?;
    if troubles.values().all(Option::is_none) {
        Ok(())
    } else {
        Err(Failure::new(Exit::Failed, format!("not every node reaches receiver '{name}'"), ""))
    }
}
