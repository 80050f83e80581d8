//! The file of nodes that joined the running cluster, stored next to the configuration. The service
//! maintains it from the database, so that a node that starts without a database still finds them.
//!
//! Like the configuration, it has `[[peer]]` sections, here with the addresses that each machine
//! joined with. These take precedence even if the configuration lists other addresses for the node:
//! it may have been evicted and have rejoined elsewhere, or another machine may have replaced it.
//! However, an administrator may have edited the configuration since the join. So the file also
//! records what the configuration contained at that time; if that has changed, the configuration
//! wins. Fencing agents are set only in the configuration.

use std::collections::BTreeMap;
use std::fmt::Write;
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
        let (addresses, public_key) = (peer.addresses.clone(), peer.public_key);
        Self { addresses, public_key, since: peer.since.map(Seq) }
    }

    /// Whether it was written after this join of the machine with this key.
    fn is_newer_than(&self, join: &Join, key: PublicKey) -> bool {
        self.public_key.is_none_or(|named| named == key)
            && join.over.as_ref() != Some(&self.addresses)
    }
}

/// When a node joined.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Join {
    /// The update that let it in.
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
        let join = |p: &JoinedPeer| (p.id, Join { since: Seq(p.since), over: p.over.clone() });
        let joins = joined.peer.iter().map(join).collect();
        let mut config = Self::parse_all(text, |file| merge(file, joined.peer, &joins))?;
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

    /// The file for these nodes, of which [`Self::news_of`] was asked.
    #[must_use]
    pub fn joined_text<'a>(&self, nodes: impl IntoIterator<Item = &'a Node>) -> String {
        let mut text = String::from(
            "# The nodes that joined after this node was configured. Kept by wolfpackd: do not edit.\n",
        );
        // One that can be no node would make the next start fail.
        for node in nodes.into_iter().filter(|node| valid_name(&node.name)) {
            let Some(contact) = &node.contact else { continue };
            let addresses = table(&contact.addresses);
            let (id, name, key, since) = (node.id, &node.name, contact.public_key, contact.since);
            let over = self.joins.get(&id).and_then(|join| join.over.as_ref());
            let over = over.map(|over| format!("over = {}\n", table(over))).unwrap_or_default();
            // Writing to a string cannot fail.
            let _ = write!(
                text,
                "\n[[peer]]\nid = {id}\nname = \"{name}\"\naddresses = {addresses}\n\
                 public_key = \"{key}\"\nsince = {since}\n{over}"
            );
        }
        text
    }

    /// How a node that joined is to be heard from now on, by what the database says of it; None: as it
    /// is. To be put among the nodes once it is heard so. The same rule as for the file of those that
    /// joined, so that the next start changes nothing.
    #[must_use]
    pub fn news_of(&mut self, node: &Node) -> Option<NodeConfig> {
        let contact = node.contact.as_ref()?;
        let named = self.named.get(&node.id);
        let join = self.joins.get(&node.id).filter(|join| join.since >= contact.since).cloned();
        // One that is news holds, whatever the configuration has said so far; not if that was made for a
        // machine that joined later, with what the others had then.
        let unaware = named.filter(|named| named.since.is_none_or(|known| known < contact.since));
        let over = || unaware.map(|named| named.addresses.clone());
        let join = join.unwrap_or_else(|| Join { since: contact.since, over: over() });
        let configured = named.is_some_and(|n| n.is_newer_than(&join, contact.public_key));
        self.joins.insert(node.id, join);
        let known = self.nodes.get(&node.id);
        let addresses = known.filter(|_| configured).map_or_else(
            || {
                let at = |name: &String| contact.addresses.get(name).copied();
                self.networks.iter().filter_map(|n| Some((n.id, at(&n.name)?))).collect()
            },
            |known| known.addresses.clone(),
        );
        let public_key = Some(contact.public_key);
        if known.is_some_and(|k| k.addresses == addresses && k.public_key == public_key) {
            return None;
        }
        let fence = known.map(|known| known.fence.clone()).unwrap_or_default();
        Some(NodeConfig { id: node.id, name: node.name.clone(), addresses, public_key, fence })
    }
}

/// Addresses as TOML has them.
fn table(addresses: &BTreeMap<String, impl ToString>) -> String {
    let all = addresses
        .iter()
        .map(|(network, at)| format!("{} = {}", quoted(network), quoted(&at.to_string())));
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

fn merge(file: &mut File, joined: Vec<JoinedPeer>, joins: &BTreeMap<NodeId, Join>) {
    for peer in joined {
        let mut addresses = peer.addresses;
        addresses.retain(|network, _| file.network.iter().any(|n| n.name == *network));
        let public_key = Some(peer.public_key);
        let known = file.peer.iter_mut().find(|known| known.id == peer.id);
        let newer = |known: &FilePeer| {
            joins.get(&peer.id).is_some_and(|j| Named::of(known).is_newer_than(j, peer.public_key))
        };
        match known {
            Some(known) if newer(known) => known.public_key = public_key,
            Some(known) => {
                (known.name, known.addresses) = (peer.name, addresses);
                (known.public_key, known.joined) = (public_key, true);
            }
            None => file.peer.push(FilePeer {
                id: peer.id,
                name: peer.name,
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
        config.joined_text([node])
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
        let of = |nodes: &[Node]| Config::parse(ALONE).unwrap().joined_text(nodes);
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
        let of = |nodes: &[Node]| Config::parse(ALONE).unwrap().joined_text(nodes);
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
