//! Turns Pacemaker's alerts into commands that add receivers: mail for its SMTP agent, and the agent
//! itself for any other.

use std::collections::BTreeMap;

use roxmltree::Node;

use super::Cib;
use crate::commands::import::{Names, Report, quoted, receiver};

impl<'a> Cib<'a> {
    pub(super) fn alerts(&mut self, configuration: Node<'a, 'a>) {
        let mut names = Names::default();
        for alerts in self.children(configuration, "alerts") {
            for alert in self.children(alerts, "alert") {
                self.alert(alert, &mut names);
            }
        }
    }

    fn alert(&mut self, alert: Node<'a, 'a>, names: &mut Names) {
        let id = alert.attribute("id").unwrap_or("alert");
        let line = self.line(alert);
        let Some(path) = self.get(alert, "path") else {
            self.close(alert);
            return self.report.left_out(line, format!("alert '{id}' has no path"));
        };
        let common = self.pairs(alert, "instance_attributes");
        let mut calls = Vec::new();
        for recipient in self.children(alert, "recipient") {
            let mut settings = common.clone();
            settings.extend(self.pairs(recipient, "instance_attributes"));
            calls.push((self.get(recipient, "value"), settings));
        }
        if calls.is_empty() {
            calls.push((None, common));
        }
        for (to, settings) in calls {
            let name = names.take(id, line, &mut Report::default());
            let what = format!("alert '{id}' becomes a receiver of all incidents and problems");
            if path.contains("alert_smtp") && to.is_some_and(|to| to.contains('@')) {
                let from = settings
                    .get("email_sender")
                    .map(String::as_str)
                    .filter(|from| from.contains('@'));
                let command = receiver(&name, &[("mail", to), ("from", from)]);
                self.report.changed(line, format!("{what}; run: {command}"));
            } else {
                let command = receiver(&name, &[("run", Some(&call(path, to, settings)))]);
                let kind = "its agent must handle CRM_alert_kind=wolfpack, with the text in CRM_alert_desc";
                self.report.changed(line, format!("{what}, and {kind}; run: {command}"));
            }
        }
    }
}

fn call(path: &str, recipient: Option<&str>, mut settings: BTreeMap<String, String>) -> String {
    settings.extend(recipient.map(|to| ("CRM_alert_recipient".into(), to.into())));
    let variables = settings.iter().map(|(name, value)| quoted(&format!("{name}={value}")) + " ");
    format!("env {}{}", variables.collect::<String>(), quoted(path))
}
