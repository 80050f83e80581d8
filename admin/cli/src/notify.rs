//! `wolfpack notify`: the receivers of notifications. `wolfpack-notify` on the nodes sends them.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Read};
use std::time::{Duration, Instant};

use clap::{ArgGroup, Args, Subcommand};
use serde_json::json;
use wolfpack_types::api::Request;
use wolfpack_types::notify::Channel;
use wolfpack_types::secrets::Secret;

use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::session::Session;
use crate::table::{Table, clean};

/// A notifier gives a receiver 30 s.
const PATIENCE: Duration = Duration::from_secs(45);
const LOOK: Duration = Duration::from_millis(200);
const LINE_BYTES_MAX: u64 = 16 << 10;

#[derive(Subcommand, Debug)]
pub(crate) enum Notify {
    /// Add a receiver; it is told of incidents, and of problems that open or close
    Add(Add),
    /// List the receivers, and whether messages reach them
    List,
    /// Have every node send a test message, and wait for the results
    Test { name: String },
    /// Remove a receiver
    Remove { name: String },
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("channel").required(true)))]
pub(crate) struct Add {
    name: String,
    /// Post JSON that Slack, Mattermost and ntfy accept; - reads the URL from standard input
    #[arg(long, value_name = "URL", group = "channel")]
    webhook: Option<String>,
    /// For ntfy: the topic; the URL is then that of the server alone
    #[arg(long, conflicts_with_all = ["mail", "run"])]
    topic: Option<String>,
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
}

/// Carries out the command.
pub(crate) fn run(session: &Session, output: &mut Output, command: &Notify) -> Result<(), Failure> {
    match command {
        Notify::Add(add) => {
            let name = &add.name;
            let request = Request::NotifyAdd { name: name.clone(), channel: add.channel()? };
            session.change(
                output,
                &request,
                &format!("receiver '{name}' is added; try it: 'wolfpack notify test {name}'"),
            )
        }
        Notify::List => list(session, output),
        Notify::Test { name } => test(session, output, name),
        Notify::Remove { name } => session.change(
            output,
            &Request::NotifyRemove { name: name.clone() },
            &format!("receiver '{name}' is removed"),
        ),
    }
}

impl Add {
    fn channel(&self) -> Result<Channel, Failure> {
        Ok(match (&self.webhook, &self.run) {
            (Some(given), _) => Channel::Webhook {
                url: url(given)?,
                topic: self.topic.as_deref().map(Secret::from),
            },
            (_, Some(command)) => Channel::Run { command: command.into() },
            (None, None) => Channel::Mail {
                to: self.mail.iter().map(|address| address.trim().into()).collect(),
                from: self.from.clone(),
                server: url(&self.smtp)?,
            },
        })
    }
}

fn url(given: &str) -> Result<Secret, Failure> {
    if given != "-" {
        return Ok(given.trim().into());
    }
    let mut line = String::new();
    io::stdin()
        .lock()
        .take(LINE_BYTES_MAX)
        .read_line(&mut line)
        .map_err(|e| Failure::new(Exit::Invalid, format!("cannot read the URL: {e}"), ""))?;
    Ok(line.trim_start_matches('\u{feff}').trim().into())
}

fn list(session: &Session, output: &mut Output) -> Result<(), Failure> {
    let status = session.service().summary()?.notifications.unwrap_or_default();
    if output.is_json() {
        return output.data("receivers", &status);
    }
    if status.receivers.is_empty() {
        return output.text("there are no receivers; add one with 'wolfpack notify add'");
    }
    let mut table = Table::new(&["RECEIVER", "CHANNEL", "TROUBLE"]);
    for r in &status.receivers {
        table.row(&[&r.name, &r.channel, r.trouble.as_deref().unwrap_or("none")]);
    }
    let silent =
        status.silent.iter().map(|node| format!("wolfpack-notify does not run on node {node}\n"));
    output.text(&(table.render(0) + &silent.collect::<String>()))
}

fn test(session: &Session, output: &mut Output, name: &str) -> Result<(), Failure> {
    session.ask(&Request::NotifyTest { name: name.into() })?;
    let silent = session.service().summary()?.notifications.unwrap_or_default().silent;
    let until = Instant::now() + PATIENCE;
    let results = loop {
        let results = wolfpack_insight::receivers::tested(&session.service(), name)?;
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
    match troubles.values().all(Option::is_none) {
        true => Ok(()),
        false => {
            Err(Failure::new(Exit::Failed, format!("not every node reaches receiver '{name}'"), ""))
        }
    }
}
