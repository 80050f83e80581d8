//! This node's copy of the addresses in the cluster database, stored next to the configuration. With
//! it, a node finds the others before it has a database.
//!
//! Like the configuration, it has `[[peer]]` sections: one for each node that has joined or was
//! readdressed. These take precedence even if the configuration lists other addresses for the node.
//! However, an administrator may have edited the configuration since. So the file also records what
//! the configuration contained at that time; if that has changed, the configuration wins. Fencing
//! agents are set only in the configuration.
//!
//! Nodes that cannot reach each other cannot change the database. So `wolfpack cluster readdress` may
//! write a section itself, which holds until the database has a later update for that node.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use super::{Config, ConfigError, File, FilePeer, NodeConfig, valid_name};
use crate::objects::{Contact, Node};
use crate::security::PublicKey;
use crate::{Guid, NodeId, Seq};

/// By the name of the network, as written.
type Addresses = BTreeMap<String, String>;

#[derive(serde::Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct Joined {
    #[serde(default)]
    peer: Vec<JoinedPeer>,
}

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct JoinedPeer {
    id: NodeId,
    name: String,
    addresses: Addresses,
    public_key: PublicKey,
    #[serde(default)]
    since: u64,
    over: Option<Addresses>,
}

/// What the configuration itself says of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Named {
    addresses: Addresses,
    public_key: Option<PublicKey>,
    /// A join that it knew of.
    since: Option<Seq>,
}

impl Named {
    pub(super) fn of(peer: &FilePeer) -> Self {
        Self {
            addresses: peer.addresses.clone(),
            public_key: peer.public_key,
            since: peer.since.map(Seq),
        }
    }

    /// Whether it was written after this section, and for the same machine.
    fn is_newer_than(&self, join: &Join) -> bool {
        self.public_key.is_none_or(|named| named == join.public_key)
            && join.over.as_ref() != Some(&self.addresses)
    }
}

/// A node's section in the file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Join {
    name: String,
    addresses: Addresses,
    public_key: PublicKey,
    /// The update that has admitted or readdressed the node.
    since: Seq,
    /// The addresses that the configuration had for it then, if it named it.
    over: Option<Addresses>,
}

/// Where the file is, for a configuration at this place.
#[must_use]
pub fn joined_path(config: &Path) -> PathBuf {
    config.with_file_name("joined.toml")
}

impl Config {
    /// Reads and checks a configuration together with the nodes that joined later.
    ///
    /// # Errors
    /// As [`Config::parse`], of either text.
    pub fn parse_with(text: &str, joined: &str) -> Result<Self, ConfigError> {
        let joined: Joined = toml::from_str(joined).map_err(|e| {
            let why = e.to_string();
            ConfigError::Syntax(format!(
                "joined.toml (remove it, and wolfpackd writes a new one): {}",
                why.trim()
            ))
        })?;
        let join = |JoinedPeer { id, name, addresses, public_key, since, over }| {
            (id, Join { name, addresses, public_key, since: Seq(since), over })
        };
        let joins = joined.peer.into_iter().map(join).collect();
        let mut config = Self::parse_all(text, |file| merge(file, &joins))?;
        config.joins = joins;
        Ok(config)
    }

    /// The update that let a node in, if it joined later: as its addresses here have it.
    #[must_use]
    pub fn joined_since(&self, node: NodeId) -> Option<Seq> {
        let named = self.named.get(&node).and_then(|named| named.since);
        self.joins.get(&node).map(|join| join.since).max(named)
    }

    /// All known nodes as a database would have them. Their numbers stand in for the identities of
    /// their machines, which no file has.
    #[must_use]
    pub fn known_nodes(&self) -> Vec<Node> {
        let contact = |node: &NodeConfig| {
            let on = |n: &super::Network| Some((n.name.clone(), *node.addresses.get(&n.id)?));
            Some(Contact {
                addresses: self.networks.iter().filter_map(on).collect(),
                public_key: node.public_key?,
                machine: Guid(node.id.get().into()),
                since: self.joined_since(node.id).unwrap_or_default(),
            })
        };
        let node = |n: &NodeConfig| Node { contact: contact(n), ..Node::new(n.id, n.name.clone()) };
        self.nodes.values().map(node).collect()
    }

    /// The text of the file.
    #[must_use]
    pub fn joined_text(&self) -> String {
        let mut text = String::from(
            "# Kept by wolfpackd: do not edit. 'wolfpack cluster readdress' changes addresses.\n",
        );
        // An invalid name would make the next start fail.
        for (id, join) in self.joins.iter().filter(|(_, join)| valid_name(&join.name)) {
            let Join { name, addresses, public_key, since, over } = join;
            let addresses = table(addresses);
            let over = over.as_ref().map(|over| format!("over = {}\n", table(over)));
            let over = over.unwrap_or_default();
            // Writing to a string cannot fail.
            let _ = write!(
                text,
                "\n[[peer]]\nid = {id}\nname = \"{name}\"\naddresses = {addresses}\n\
                 public_key = \"{public_key}\"\nsince = {since}\n{over}"
            );
        }
        text
    }

    /// Gives a node of [`Self::known_nodes`] other addresses in [`Self::joined_text`].
    pub fn readdress(&mut self, node: &Node) {
        let Some(contact) = &node.contact else { return };
        let over = self.named.get(&node.id).map(|named| named.addresses.clone());
        self.joins.insert(node.id, Join::of(node, contact, over));
    }

    /// The nodes whose addresses in the configuration do not count, each with whether they were edited
    /// in vain: for another machine than the cluster knows by that number.
    pub fn overridden(&self) -> impl Iterator<Item = (&NodeConfig, bool)> {
        self.joins.iter().filter_map(|(id, join)| {
            let named = self.named.get(id)?;
            let is_edited = join.over.as_ref() != Some(&named.addresses);
            let is_overridden = named.addresses != join.addresses && !named.is_newer_than(join);
            Some((self.nodes.get(id).filter(|_| is_overridden)?, is_edited))
        })
    }

    /// Notes what the database says of a node. Returns how the node is to be contacted, if that is news;
    /// the caller then puts it among the nodes. The rule is that of a start, so the next one changes nothing.
    #[must_use]
    pub fn news_of(&mut self, node: &Node) -> Option<NodeConfig> {
        let contact = node.contact.as_ref()?;
        let named = self.named.get(&node.id);
        // After a power cut, the database is older than the file until the log is applied.
        let join = match self.joins.remove(&node.id).filter(|join| join.since >= contact.since) {
            Some(join) => join,
            None => {
                // A configuration that was made after this update has the same addresses, or later ones.
                let is_older = |named: &&Named| named.since.is_none_or(|own| own < contact.since);
                Join::of(node, contact, named.filter(is_older).map(|named| named.addresses.clone()))
            }
        };
        let known = self.nodes.get(&node.id);
        let addresses = match known.filter(|_| named.is_some_and(|n| n.is_newer_than(&join))) {
            Some(known) => known.addresses.clone(),
            None => {
                let at = |name: &String| join.addresses.get(name)?.parse::<IpAddr>().ok();
                self.networks.iter().filter_map(|n| Some((n.id, at(&n.name)?))).collect()
            }
        };
        let public_key = Some(join.public_key);
        self.joins.insert(node.id, join);
        if known.is_some_and(|k| k.addresses == addresses && k.public_key == public_key) {
            return None;
        }
        let fence = known.map(|known| known.fence.clone()).unwrap_or_default();
        Some(NodeConfig { id: node.id, name: node.name.clone(), addresses, public_key, fence })
    }
}

impl Join {
    fn of(node: &Node, contact: &Contact, over: Option<Addresses>) -> Self {
        let addresses = contact.addresses.iter().map(|(name, ip)| (name.clone(), ip.to_string()));
        Self {
            name: node.name.clone(),
            addresses: addresses.collect(),
            public_key: contact.public_key,
            since: contact.since,
            over,
        }
    }
}

/// Addresses as TOML has them.
fn table(addresses: &Addresses) -> String {
    let all = addresses.iter().map(|(network, at)| format!("{} = {}", quoted(network), quoted(at)));
    format!("{{ {} }}", all.collect::<Vec<_>>().join(", "))
}

/// A text as TOML has it, as a value or as a key.
fn quoted(text: &str) -> String {
    let escaped = text.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        c if c.is_control() => format!("\\u{:04X}", u32::from(c)),
        c => c.into(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

fn merge(file: &mut File, joins: &BTreeMap<NodeId, Join>) {
    for (&id, join) in joins {
        let mut addresses = join.addresses.clone();
        addresses.retain(|network, _| file.network.iter().any(|n| n.name == *network));
        let public_key = Some(join.public_key);
        match file.peer.iter_mut().find(|known| known.id == id) {
            Some(known) if Named::of(known).is_newer_than(join) => known.public_key = public_key,
            Some(known) => {
                (known.name, known.addresses) = (join.name.clone(), addresses);
                (known.public_key, known.joined) = (public_key, true);
            }
            None => file.peer.push(FilePeer {
                id,
                name: join.name.clone(),
                addresses,
                public_key,
                since: None,
                fence: Vec::new(),
                joined: true,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALONE: &str = r#"
        node = "a"
        cluster_key = "/k"
        quorum = "local"
        [[network]]
        name = "lan"
        interface = "eth0"
        [[peer]]
        id = 1
        name = "a"
        addresses = { lan = "10.0.0.1" }
    "#;

    fn node(id: u8, name: &str, address: &str) -> Node {
        let contact = Contact {
            addresses: BTreeMap::from([("lan".into(), address.parse().unwrap())]),
            public_key: PublicKey([id; 32]),
            machine: Guid(id.into()),
            since: Seq(4),
        };
        Node { contact: Some(contact), ..Node::new(NodeId::new(id).unwrap(), name.into()) }
    }

    fn id(number: u8) -> NodeId {
        NodeId::new(number).unwrap()
    }

    /// What the service keeps after the database has told a configuration of a node.
    fn told(text: &str, joined: &str, node: &Node) -> String {
        let mut config = Config::parse_with(text, joined).unwrap();
        if let Some(new) = config.news_of(node) {
            config.nodes.insert(new.id, new);
        }
        assert_eq!(config.news_of(node), None);
        config.joined_text()
    }

    fn of(nodes: &[Node]) -> String {
        let mut config = Config::parse(ALONE).unwrap();
        nodes.iter().for_each(|node| config.readdress(node));
        config.joined_text()
    }

    #[test]
    fn a_local_change_of_addresses_holds_until_the_database_has_a_later_one() {
        let mut b = node(2, "b", "10.0.0.2");
        let mut config = Config::parse_with(ALONE, &told(ALONE, "", &b)).unwrap();
        config.readdress(&node(2, "b", "10.0.0.12"));
        let joined = told(ALONE, &config.joined_text(), &b);
        assert_eq!(place(ALONE, &joined, &b), "10.0.0.12");
        b.contact.as_mut().unwrap().since = Seq(5);
        assert_eq!(place(ALONE, &told(ALONE, &joined, &b), &b), "10.0.0.2");
    }

    #[test]
    fn an_old_database_does_not_bring_a_replaced_machine_back() {
        let old = node(2, "b", "10.0.0.2");
        let mut new = node(2, "b", "10.0.0.12");
        let contact = new.contact.as_mut().unwrap();
        (contact.public_key, contact.since) = (PublicKey([7; 32]), Seq(9));
        let joined = told(ALONE, &told(ALONE, "", &old), &new);
        assert_eq!(told(ALONE, &joined, &old), joined);
        assert_eq!(place(ALONE, &joined, &new), "10.0.0.12");
    }

    #[test]
    fn an_edit_without_effect_is_known() {
        let b = node(2, "b", "10.0.0.8");
        let joined = told(&with_b("10.0.0.2", ""), "", &b);
        let overridden = |address: &str, more: &str| {
            let config = Config::parse_with(&with_b(address, more), &joined).unwrap();
            config.overridden().map(|(_, is_edited)| is_edited).next()
        };
        assert_eq!(overridden("10.0.0.2", ""), Some(false));
        assert_eq!(overridden("10.0.0.9", ""), None);
        let other_machine = format!("public_key = \"{}\"", PublicKey([7; 32]));
        assert_eq!(overridden("10.0.0.9", &other_machine), Some(true));
    }

    /// Where node 2 is, at a start and after the database has told of it again.
    fn place(text: &str, joined: &str, node: &Node) -> String {
        let mut config = Config::parse_with(text, joined).unwrap();
        let news = config.news_of(node);
        assert_eq!(news, None, "a start changes nothing, and the node is not met again");
        let b = &config.nodes[&id(2)];
        assert_eq!(b.public_key, node.contact.as_ref().map(|c| c.public_key));
        b.addresses.values().map(ToString::to_string).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn who_joined_is_known() {
        let text = of(&[node(2, "b", "10.0.0.2"), node(3, "c", "fe80::3")]);
        let mixed = Config::parse_with(ALONE, &text).unwrap_err();
        assert!(mixed.to_string().contains("IPv6"), "{mixed}");
        let text = of(&[node(2, "b", "10.0.0.2")]);
        let config = Config::parse_with(ALONE, &text).unwrap();
        let b = &config.nodes[&id(2)];
        assert_eq!((b.name.as_str(), b.public_key), ("b", Some(PublicKey([2; 32]))));
        assert_eq!(config.known_nodes().last(), Some(&node(2, "b", "10.0.0.2")));
        assert_eq!(Config::parse_with(ALONE, "").unwrap(), Config::parse(ALONE).unwrap());
        let broken = Config::parse_with(ALONE, "[[peer]\n").unwrap_err().to_string();
        assert!(broken.contains("joined.toml"), "{broken}");
    }

    /// The configuration with node 2 there too; `more`: another line of its section.
    fn with_b(address: &str, more: &str) -> String {
        let pair = ALONE.replace("\"local\"", "\"node-and-disk\"");
        format!(
            "{pair}\n[[peer]]\nid = 2\nname = \"b\"\naddresses = {{ lan = \"{address}\" }}\n{more}\n\
             [[peer.fence]]\nagent = \"fence_dummy\"\n[witness]\ndisk = \"/w\"\n"
        )
    }

    #[test]
    fn what_was_changed_in_the_configuration_since_a_node_joined_holds() {
        let b = node(2, "b", "10.0.0.2");
        let joined = told(ALONE, "", &b);
        assert_eq!(place(ALONE, &joined, &b), "10.0.0.2");
        let key = |of: u8| format!("public_key = \"{}\"", PublicKey([of; 32]));
        for more in [String::new(), key(2)] {
            assert_eq!(place(&with_b("10.0.0.9", &more), &joined, &b), "10.0.0.9");
        }
        assert_eq!(place(&with_b("10.0.0.9", &key(7)), &joined, &b), "10.0.0.2", "another machine");
    }

    #[test]
    fn who_joins_after_a_change_takes_it_over() {
        let mut b = node(2, "b", "10.0.0.2");
        let key = PublicKey([2; 32]);
        let made = with_b("10.0.0.9", &format!("since = 4\npublic_key = \"{key}\""));
        assert_eq!(place(&made, "", &b), "10.0.0.9");
        assert_eq!(place(&made, &told(&made, "", &b), &b), "10.0.0.9");
        b.contact.as_mut().unwrap().since = Seq(5);
        assert_eq!(place(&made, &told(&made, "", &b), &b), "10.0.0.2", "it has joined anew");
    }

    #[test]
    fn a_node_that_comes_back_elsewhere_is_heard_there_until_the_configuration_is_changed() {
        let mut b = node(2, "b", "10.0.0.8");
        for more in [String::new(), format!("public_key = \"{}\"", PublicKey([2; 32]))] {
            let text = with_b("10.0.0.2", &more);
            let joined = told(&text, "", &b);
            assert_eq!(place(&text, &joined, &b), "10.0.0.8");
            let changed = with_b("10.0.0.9", &more);
            assert_eq!(place(&changed, &joined, &b), "10.0.0.9");
            // It joins once more, after that.
            b.contact.as_mut().unwrap().since = Seq(9);
            let joined = told(&changed, &joined, &b);
            assert_eq!(place(&changed, &joined, &b), "10.0.0.8");
            b.contact.as_mut().unwrap().since = Seq(4);
        }
    }

    #[test]
    fn whatever_a_node_is_said_to_be_called_the_file_can_be_read() {
        let text = of(&[node(2, "b\"\nx = \"", "10.0.0.2"), node(3, "c", "10.0.0.3")]);
        let config = Config::parse_with(ALONE, &text).unwrap();
        assert!(!config.nodes.contains_key(&id(2)) && config.nodes.contains_key(&id(3)));
        let odd = "a \"b\" \\ \n\u{7f}\t\u{e9}";
        let table: BTreeMap<String, String> =
            toml::from_str(&format!("{} = {}", quoted(odd), quoted(odd))).unwrap();
        assert_eq!(table, BTreeMap::from([(odd.to_owned(), odd.to_owned())]));
    }

    #[test]
    fn a_node_that_only_joined_bears_other_networks() {
        let mut b = node(2, "b", "10.0.0.2");
        let gone = ("gone".to_owned(), "10.5.0.2".parse().unwrap());
        b.contact.as_mut().unwrap().addresses.extend([gone]);
        let joined = told(ALONE, "", &b);
        let more = ALONE.replace("\"10.0.0.1\"", "\"10.0.0.1\", backup = \"10.1.0.1\"");
        let more = format!("{more}\n[[network]]\nname = \"backup\"\ninterface = \"eth1\"\n");
        assert_eq!(place(&more, &joined, &b), "10.0.0.2");
        let none = Config::parse_with(&ALONE.replace("lan", "office"), &joined).unwrap_err();
        assert!(none.to_string().contains("[[peer]] section with id = 2"), "{none}");
    }
}
