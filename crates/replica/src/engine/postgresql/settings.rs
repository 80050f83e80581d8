//! The keeper's configuration file: its defaults, the user's file, the settings of all copies, and what
//! the keeper decides, each overriding the former.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use wolfpack_admin::replica::Answers;
use wolfpack_host::replace_file;

use super::{Postgresql, name_of};
use crate::engine::{LOOK, field, number};
use crate::process::output;

/// A rewind needs the log back to the last common checkpoint.
const DEFAULTS: &str =
    "wal_keep_size = 1GB\nwal_retrieve_retry_interval = 200ms\nwal_receiver_timeout = 10s\n";
/// A standby does not start with less of these than its primary had. Their names in `pg_controldata` follow.
const LIMITS: [(&str, &str); 5] = [
    ("max_connections", "max_connections"),
    ("max_worker_processes", "max_worker_processes"),
    ("max_wal_senders", "max_wal_senders"),
    ("max_prepared_transactions", "max_prepared_xacts"),
    ("max_locks_per_transaction", "max_locks_per_xact"),
];
/// The server also marks settings of its files that the keeper overrides, and no restart would change.
const PENDING: &str = "SELECT 'pending:' || string_agg(name, ' ') FROM pg_settings \
    WHERE pending_restart AND source <> 'command line'";
const WRONG_LOGIN: &str = "SELECT 'wrong:' || min(line_number) FROM pg_hba_file_rules \
    WHERE error NOT LIKE '%cannot match because%'";

#[derive(Debug, Default)]
pub(super) struct Settings {
    /// The last lines for all copies that the server has accepted.
    accepted: String,
    /// The last ones that it has tested, and why it refuses them.
    tested: BTreeMap<String, String>,
    refusal: Option<String>,
    /// The file as the running server was last told to read it.
    written: String,
    /// Limits on the command line, above the configured ones.
    raised: Vec<(&'static str, &'static str, u64)>,
    pending: Vec<String>,
}

impl Postgresql<'_> {
    fn text(&self, shared: &str) -> String {
        let properties = self.site.properties;
        let name = name_of(self.site.setup.node);
        let follows = self.source.map(|source| {
            format!(
                "{} passfile=''{}'' application_name={name} options=--wal_sender_timeout=5s",
                self.remote(source),
                self.password_file().display()
            )
        });
        format!(
            "{DEFAULTS}{}include '{}'\n{shared}data_directory = '{}'\nprimary_conninfo = '{}'\n\
             synchronous_standby_names = '{}'\n{}{}",
            self.slot_defaults(),
            properties.config.display(),
            properties.data.display(),
            follows.unwrap_or_default(),
            self.standby.map(name_of).unwrap_or_default(),
            self.slot_settings(),
            self.backlog.setting()
        )
    }

    pub(super) fn configure(&mut self) -> Result<()> {
        let text = self.text(&self.settings.accepted);
        self.site.configure(&text).map(|()| self.settings.written = text)
    }

    /// A typo in the property must not cost a server its former settings at the next boot.
    fn accepted_file(&self) -> PathBuf {
        self.site.setup.state_dir.join(format!("settings-{}", self.site.setup.definition))
    }

    /// Writes the configuration for a server that does not run.
    pub(super) fn load_settings(&mut self) -> Result<()> {
        self.settings.accepted = match fs::read_to_string(self.accepted_file()) {
            Err(e) if e.kind() == ErrorKind::NotFound => String::new(),
            text => text.with_context(|| self.accepted_file().display().to_string())?,
        };
        self.try_settings()?;
        self.configure()?;
        self.slots.are_synchronised = self.can_synchronise_slots()?;
        self.configure()
    }

    fn try_settings(&mut self) -> Result<()> {
        let wanted = self.wishes.options.setting_lines();
        self.settings.tested.clone_from(&self.wishes.options.settings);
        let former = self.settings.refusal.take();
        if wanted == self.settings.accepted {
            return Ok(());
        }
        let trial = self.site.own_config().with_extension("trial");
        self.site.write_private(&trial, &self.text(&wanted))?;
        let mut check = self.server();
        check.arg(format!("--config-file={}", trial.display()));
        check.args(["-C", "port", "--log_line_prefix="]);
        match output(check) {
            Ok(_) => {
                replace_file(&self.accepted_file(), wanted.as_bytes(), 0o600)?;
                self.settings.accepted = wanted;
            }
            Err(e) => {
                let why = format!("{e:#}");
                if former.as_ref() != Some(&why) {
                    eprintln!("the server refuses the new settings: {why}");
                }
                self.settings.refusal = Some(why);
            }
        }
        Ok(())
    }

    pub(super) fn keep_settings(&mut self) -> Result<()> {
        self.try_settings()?;
        if self.text(&self.settings.accepted) != self.settings.written {
            self.reload()?;
        }
        self.pending().map(|names| self.settings.pending = names)
    }

    /// Returns the options with which a standby can follow its primary.
    pub(super) fn raise_limits(&mut self) -> Result<Vec<String>> {
        let control = self.control()?;
        for (name, stored) in LIMITS {
            let least = number(&control, &format!("{stored} setting"));
            if self.setting(name)?.parse::<u64>()? < least {
                self.settings.raised.push((name, stored, least));
            }
        }
        Ok(self
            .settings
            .raised
            .iter()
            .map(|(name, _, value)| format!("--{name}={value}"))
            .collect())
    }

    pub(super) fn pending(&mut self) -> Result<Vec<String>> {
        let row = self.sql(PENDING, LOOK)?;
        let mut names: Vec<String> =
            field(&row, "pending").split_whitespace().map(Into::into).collect();
        for &(name, stored, value) in &self.settings.raised {
            let least = if self.recovers {
                number(&self.control()?, &format!("{stored} setting"))
            } else {
                0
            };
            if self.setting(name)?.parse::<u64>()?.max(least) != value {
                names.push(name.into());
            }
        }
        Ok(names)
    }

    pub(super) fn answers(&self) -> Answers {
        let Settings { tested, refusal, .. } = &self.settings;
        Answers {
            tested_settings: tested.clone(),
            settings_refusal: refusal.clone(),
            ..Answers::default()
        }
    }

    pub(super) fn reminder(&self) -> Option<String> {
        let Settings { tested, refusal, pending, .. } = &self.settings;
        if let Some(why) = refusal {
            // The server quotes the value, which viewers must not see.
            let named = tested.keys().find(|name| why.contains(&format!("\"{name}\"")));
            return Some(format!(
                "the server refuses {}, and keeps the former settings: see 'journalctl -u wolfpack-guard'",
                named.map_or("one of the new settings", String::as_str)
            ));
        }
        let names = pending.join(", ");
        let group = &self.site.setup.group;
        (!pending.is_empty()).then(|| {
            format!("a restart is pending for {names}: run 'wolfpack group restart {group}'")
        })
    }

    pub(super) fn check_configuration(&mut self) -> Result<()> {
        self.setting("port")?;
        let row = self.sql(WRONG_LOGIN, LOOK)?;
        let line = field(&row, "wrong");
        ensure!(line.is_empty(), "line {line} of pg_hba.conf has an error");
        Ok(())
    }
}
