//! `ocf:pacemaker:ping` and the location rules about its node attribute. Its hosts become `reach` of
//! a network. That key is in each node's own file, which `config apply` does not write, so the
//! report has the line to add.

use std::net::IpAddr;

use roxmltree::Node;

use super::Cib;

/// The attribute that the agent sets, unless its parameter `name` says otherwise.
const ATTRIBUTE: &str = "pingd";

/// The ping resource that the element is, or that is the only one in it.
fn ping_in<'a>(element: Node<'a, 'a>) -> Option<Node<'a, 'a>> {
    let mut all = element.descendants().filter(|n| n.has_tag_name("primitive"));
    let only = all.next()?;
    if all.next().is_some() {
        return None;
    }
    let is_ping = matches!(only.attribute("type"), Some("ping" | "pingd"));
    (is_ping && only.attribute("provider") == Some("pacemaker")).then_some(only)
}

impl<'a> Cib<'a> {
    /// Converts the element if it is a ping resource or its clone; returns whether it was.
    pub(super) fn ping(&mut self, element: Node<'a, 'a>) -> bool {
        let Some(ping) = ping_in(element) else { return false };
        let line = self.line(ping);
        let id = ping.attribute("id").unwrap_or_default();
        let mut parameters = self.pairs(element, "instance_attributes");
        if ping != element {
            parameters.extend(self.pairs(ping, "instance_attributes"));
        }
        let hosts = parameters.get("host_list").map_or("", String::as_str).split_whitespace();
        let (addresses, names): (Vec<_>, Vec<_>) = hosts.partition(|h| h.parse::<IpAddr>().is_ok());
        if !addresses.is_empty() {
            let what = format!(
                "ping resource '{id}' becomes a line that you must add to wolfpack.toml on every \
                 node, under the [[network]] '{}': reach = [\"{}\"]",
                self.networks.of(None).0,
                addresses.join("\", \"")
            );
            self.report.changed(line, what);
            self.pings.push(parameters.get("name").map_or(ATTRIBUTE, String::as_str).to_owned());
        }
        if !names.is_empty() || addresses.is_empty() {
            let what = format!(
                "hosts '{}' of ping resource '{id}': 'reach' of a [[network]] takes only IP addresses",
                names.join(" ")
            );
            self.report.left_out(line, what);
        }
        let inside = element.descendants().filter_map(|n| n.attribute("id"));
        self.places.extend(inside.map(|id| (id, None)));
        self.close(element);
        true
    }

    /// Converts the rule if it is only about the attributes of ping resources; returns whether it was.
    pub(super) fn ping_rule(&mut self, constraint: Node<'a, 'a>, rule: Node<'a, 'a>) -> bool {
        let about_ping = |part: Node<'_, '_>| {
            part.attribute("attribute").is_some_and(|name| self.pings.iter().any(|p| p == name))
        };
        let mut parts = rule.children().filter(Node::is_element).peekable();
        if parts.peek().is_none() || !parts.all(about_ping) {
            return false;
        }
        let what = format!(
            "constraint '{}': with 'reach', every group with an address on that network leaves a \
             node that reaches none of the hosts; if no node reaches one, it keeps running",
            constraint.attribute("id").unwrap_or_default()
        );
        self.report.changed(self.line(rule), what);
        self.close(rule);
        true
    }
}
