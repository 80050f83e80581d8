//! Converts an OCF resource agent's `meta-data` (OCF Resource Agent API 1.1) into the schema of a
//! resource type. Pure: text in, schema or error message out.
//!
//! The text is untrusted and bounded. An oddity in it makes the affected property plain text,
//! instead of making the agent unusable.

use std::collections::BTreeMap;

use roxmltree::{Document, Node, ParsingOptions};
use wolfpack_admin::replica::PROMOTED;
use wolfpack_kinds::properties::{COMMON, LIMITS, measure_load};
use wolfpack_kinds::schema::{
    DOC_BYTES_MAX, PropertySchema, Text, Traits, TypeSchema, ValueKind, common,
};
use wolfpack_types::objects::Policy;
use wolfpack_types::resource_type::{NAME_BYTES_MAX, Origin};

use super::abilities::Abilities;

/// Longer texts are refused. The longest of the package `resource-agents` has 30 KiB.
pub(crate) const BYTES_MAX: usize = 256 << 10;

/// Elements, texts and comments, at most.
const NODES_MAX: u32 = 20_000;

/// Where an agent does not say how long an action may take: Pacemaker's default.
const TIMEOUT_MS: u32 = 20_000;

/// The longest time that is believed: a day.
const TIME_MS_MAX: u32 = 86_400_000;

/// What agents take for true and false.
const WORDS: [&str; 8] = ["true", "false", "yes", "no", "on", "off", "1", "0"];

/// Makes the schema of the type `ocf:PROVIDER:NAME`.
///
/// # Errors
/// It is no meta-data, in words that follow the agent's name.
pub(crate) fn parse(
    provider: &str,
    name: &str,
    text: &str,
) -> Result<(TypeSchema, Abilities), String> {
    if text.len() > BYTES_MAX {
        return Err(format!("its meta-data is longer than {BYTES_MAX} bytes"));
    }
    // Agents name a document type (`ra-api-1.dtd`); nothing is fetched, and entities that grow are
    // refused by the parser.
    let options =
        ParsingOptions { allow_dtd: true, nodes_limit: NODES_MAX, ..ParsingOptions::default() };
    let document = Document::parse_with_options(text, options)
        .map_err(|e| format!("its meta-data is not XML: {e}"))?;
    let root = document.root_element();
    if !root.has_tag_name("resource-agent") {
        let tag: String = root.tag_name().name().chars().take(40).collect();
        return Err(format!("its meta-data describes a '{tag}', not a 'resource-agent'"));
    }
    let times = Times::of(root);
    let abilities = Abilities::of(root);
    let parameters = child(root, "parameters").into_iter().flat_map(|p| children(p, "parameter"));
    let mut properties: Vec<PropertySchema> = parameters.map(property).collect::<Result<_, _>>()?;
    // A parameter of the agent's own goes before one of ours that has the same name.
    let role = abilities.promotes.then(|| {
        let doc = "Whether it is promoted after it was started, and demoted before it is stopped.";
        common(PROMOTED, ValueKind::Boolean, Some("false"), doc)
    });
    let ours =
        times.properties().into_iter().chain(role).chain(LIMITS.iter().chain(COMMON).cloned());
    for p in ours.chain([measure_load()]) {
        if properties.iter().all(|q| q.name != p.name) {
            properties.push(p);
        }
    }
    // The element of that name is the version of the API.
    let version = root.attribute("version");
    let schema = TypeSchema {
        name: format!("ocf:{provider}:{name}").into(),
        doc: doc(root, "An OCF resource agent.").into(),
        origin: Origin::Agent {
            agent: format!("{provider}/{name}"),
            version: version.unwrap_or_default().trim().chars().take(40).collect(),
        },
        properties,
        requires: Vec::new(),
        policy: times.policy(),
        runs_processes: true,
        separate_monitor: false,
        unique: unique(root),
        traits: Traits::default(),
    };
    schema.is_sound().map_err(|why| format!("its meta-data is invalid: {why}"))?;
    Ok((schema, abilities))
}

/// What no two resources of the type have in common. API 1.1 names a set for each parameter; those that 1.0 marks
/// are one set together.
fn unique(root: Node<'_, '_>) -> Vec<Vec<Text>> {
    let mut sets: BTreeMap<&str, Vec<Text>> = BTreeMap::new();
    for p in child(root, "parameters").into_iter().flat_map(|p| children(p, "parameter")) {
        let named = p.attribute("unique-group").filter(|set| !set.is_empty());
        let marked = matches!(p.attribute("unique"), Some("1" | "true" | "yes")).then_some("");
        if let (Some(set), Some(name)) = (named.or(marked), p.attribute("name")) {
            sets.entry(set).or_default().push(name.to_owned().into());
        }
    }
    sets.into_values().collect()
}

pub(super) fn children<'a>(
    node: Node<'a, 'a>,
    tag: &'static str,
) -> impl Iterator<Item = Node<'a, 'a>> {
    node.children().filter(move |n| n.has_tag_name(tag))
}

pub(super) fn child<'a>(node: Node<'a, 'a>, tag: &'static str) -> Option<Node<'a, 'a>> {
    children(node, tag).next()
}

/// The long description, else the short one, as one paragraph of bounded length.
fn doc(node: Node<'_, '_>, otherwise: &str) -> String {
    let texts = ["longdesc", "shortdesc"].into_iter().filter_map(|tag| child(node, tag)?.text());
    let mut joined = texts.map(|t| t.split_whitespace().collect::<Vec<_>>().join(" "));
    let mut text = joined.find(|t| !t.is_empty()).unwrap_or_else(|| otherwise.into());
    const MORE: &str = " ...";
    if text.len() > DOC_BYTES_MAX {
        text.truncate(text.floor_char_boundary(DOC_BYTES_MAX - MORE.len()));
        text.push_str(MORE);
    }
    text
}

fn property(node: Node<'_, '_>) -> Result<PropertySchema, String> {
    let name = node.attribute("name").unwrap_or_default().to_owned();
    if name.is_empty() {
        return Err("its meta-data has a parameter without a name".into());
    }
    let content = child(node, "content");
    let default = content.and_then(|c| c.attribute("default")).filter(|d| !d.is_empty());
    let kind = match content.and_then(|c| c.attribute("type")) {
        Some("integer") => ValueKind::Integer { min: i64::MIN, max: i64::MAX },
        Some("boolean") => ValueKind::Choice(WORDS.map(Into::into).into()),
        Some("select") => choice(content),
        _ => ValueKind::Text,
    };
    // Some agents have defaults that are not of the type that they name ('1s' as integer).
    let sound = default.is_none_or(|d| kind.check(d).is_ok());
    let required = matches!(node.attribute("required"), Some("1" | "true" | "yes"));
    let mut doc = doc(node, "Not described.");
    // What is required has no default for us; the agent's own is an example then.
    if let Some(example) = default.filter(|d| required && d.len() + doc.len() + 16 < DOC_BYTES_MAX)
    {
        doc.push_str(&format!(" (Such as {example}.)"));
    }
    Ok(PropertySchema {
        name: name.into(),
        value: if sound { kind } else { ValueKind::Text },
        required,
        private: true,
        default: default.filter(|_| !required).map(|d| d.to_owned().into()),
        doc: doc.into(),
    })
}

/// The values of a `select` (API 1.1); more or longer ones than a schema takes are not listed.
fn choice(content: Option<Node<'_, '_>>) -> ValueKind {
    let options = content.into_iter().flat_map(|c| children(c, "option"));
    let values: Vec<_> = options.filter_map(|o| o.attribute("value")).take(65).collect();
    let fits = (1..=64).contains(&values.len())
        && values.iter().all(|v| (1..=NAME_BYTES_MAX).contains(&v.len()));
    if fits {
        ValueKind::Choice(values.into_iter().map(|v| v.to_owned().into()).collect())
    } else {
        ValueKind::Text
    }
}

/// What an agent says of its actions.
struct Times {
    start: u32,
    stop: u32,
    monitor: u32,
    interval: Option<u32>,
    /// Depths of its monitor beyond zero.
    depths: Vec<u32>,
}

impl Times {
    fn of(root: Node<'_, '_>) -> Self {
        let mut times = Self {
            start: TIMEOUT_MS,
            stop: TIMEOUT_MS,
            monitor: TIMEOUT_MS,
            interval: None,
            depths: Vec::new(),
        };
        for action in child(root, "actions").into_iter().flat_map(|a| children(a, "action")) {
            let time = |name| action.attribute(name).and_then(milliseconds).filter(|ms| *ms > 0);
            let timeout = time("timeout").unwrap_or(TIMEOUT_MS);
            // Promotable agents have a monitor for each role; what is not promoted is started.
            match action.attribute("name") {
                Some("start") => times.start = timeout,
                Some("stop") => times.stop = timeout,
                Some("monitor") => {
                    let depth = action.attribute("depth").and_then(|d| d.trim().parse().ok());
                    times
                        .depths
                        .extend(depth.filter(|d| (1..=1000).contains(d)).into_iter().take(16));
                    times.monitor = times.monitor.max(timeout);
                    if depth.unwrap_or(0) == 0 && times.interval.is_none() {
                        times.interval = time("interval");
                    }
                }
                _ => {}
            }
        }
        times.depths.sort_unstable();
        times.depths.dedup();
        times
    }

    fn properties(&self) -> Vec<PropertySchema> {
        let time = |name, ms: u32, doc| {
            let value = ValueKind::Integer { min: 1, max: TIME_MS_MAX.into() };
            PropertySchema {
                default: Some(ms.to_string().into()),
                ..common(name, value, None, doc)
            }
        };
        let known: Vec<String> = self.depths.iter().map(u32::to_string).collect();
        let doc = match known.as_slice() {
            [] => "OCF_CHECK_LEVEL of the thorough check (IsAlive); this agent only supports 0."
                .into(),
            depths => format!(
                "OCF_CHECK_LEVEL of the thorough check (IsAlive): 0, or {}.",
                depths.join(", ")
            ),
        };
        let value = ValueKind::Integer { min: 0, max: 1000 };
        let level = common("check_level", value, Some("0"), "");
        vec![
            time(
                "start_timeout_ms",
                self.start,
                "Time limit for the agent's start action, in milliseconds.",
            ),
            time("stop_timeout_ms", self.stop, "Time limit for its stop action, in milliseconds."),
            time(
                "monitor_timeout_ms",
                self.monitor,
                "Time limit for its monitor action, in milliseconds; the maximum is 29 s.",
            ),
            PropertySchema { doc: doc.into(), ..level },
        ]
    }

    /// Looked at as often as the agent recommends.
    fn policy(&self) -> Policy {
        let default = Policy::default();
        Policy {
            looks_alive_ms: self.interval.map_or(10_000, |ms| ms.clamp(1000, 3_600_000)),
            pending_timeout_ms: default
                .pending_timeout_ms
                .max(self.start.max(self.stop).saturating_add(2 * self.monitor)),
            ..default
        }
    }
}

/// A time as the API writes it: `20`, `20s`, `100ms`, `5min`, `1h`.
fn milliseconds(text: &str) -> Option<u32> {
    let text = text.trim();
    let digits = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    let factor: u64 = match text[digits.len()..].trim() {
        "" | "s" | "sec" => 1000,
        "ms" | "msec" => 1,
        "m" | "min" => 60_000,
        "h" | "hr" => 3_600_000,
        _ => return None,
    };
    let ms = digits.parse::<u64>().ok()?.checked_mul(factor)?;
    u32::try_from(ms).ok().map(|ms| ms.min(TIME_MS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"<?xml version="1.0"?>
<!DOCTYPE resource-agent SYSTEM "ra-api-1.dtd">
<resource-agent name="db" version="2.5"><version>1.1</version>
<longdesc lang="en">
A   database
 &amp; more.
</longdesc>
<parameters>
<parameter name="config" unique="1" required="1"><content type="string" default="/etc/db"/></parameter>
<parameter name="port"><longdesc>Where.</longdesc><content type="integer" default="5432"/></parameter>
<parameter name="wait"><content type="integer" default="10s"/></parameter>
<parameter name="ssl"><content type="boolean" default="no"/></parameter>
<parameter name="mode"><content type="select"><option value="fast"/><option value="safe"/></content></parameter>
<parameter name="pids_max"><content type="string"/></parameter>
</parameters>
<actions>
<action name="start" timeout="120s"/><action name="stop" timeout="5min"/>
<action name="monitor" depth="0" timeout="30" interval="15s"/>
<action name="monitor" depth="10" timeout="60s" interval="120s"/>
</actions></resource-agent>"#;

    #[test]
    fn meta_data_become_a_schema() {
        let (s, _) = parse("acme", "db", GOOD).unwrap();
        assert_eq!((&*s.name, &*s.doc), ("ocf:acme:db", "A database & more."));
        assert_eq!(s.origin, Origin::Agent { agent: "acme/db".into(), version: "2.5".into() });
        let of = |name: &str| s.properties.iter().find(|p| p.name == name).unwrap();
        assert!(of("config").required && of("config").default.is_none());
        assert!(of("config").doc.ends_with("(Such as /etc/db.)"));
        assert_eq!(s.unique, [["config"]]);
        assert_eq!(of("port").default.as_deref(), Some("5432"));
        assert_eq!(of("wait").value, ValueKind::Text, "its default is no integer");
        assert!(of("ssl").value.check("on").is_ok() && of("ssl").value.check("maybe").is_err());
        assert_eq!(of("mode").value, ValueKind::Choice(vec!["fast".into(), "safe".into()]));
        assert!(of("pids_max").private, "the agent's own goes before ours");
        assert_eq!(of("start_timeout_ms").default.as_deref(), Some("120000"));
        assert_eq!(of("stop_timeout_ms").default.as_deref(), Some("300000"));
        assert_eq!(of("monitor_timeout_ms").default.as_deref(), Some("60000"));
        assert!(of("check_level").doc.ends_with("0, or 10."));
        assert_eq!(s.policy.looks_alive_ms, 15_000);
        assert_eq!(s.policy.pending_timeout_ms, 420_000);
    }

    #[test]
    fn unique_parameters_count_together_unless_sets_are_named() {
        let of = |parameters: &str| {
            let text =
                format!("<resource-agent><parameters>{parameters}</parameters></resource-agent>");
            parse("acme", "db", &text).unwrap().0.unique
        };
        let old = "<parameter name='nqn' unique='1'/><parameter name='id' unique='1'/>";
        assert_eq!(of(&format!("{old}<parameter name='a' unique='0'/>")), [["nqn", "id"]]);
        let new =
            "<parameter name='ip' unique-group='at'/><parameter name='file' unique-group='f'/>";
        let sets = of(&format!("{new}<parameter name='port' unique-group='at' unique='1'/>"));
        assert_eq!(sets, [vec!["ip", "port"], vec!["file"]]);
        assert!(of("<parameter name='a'/>").is_empty());
    }

    #[test]
    fn what_is_no_meta_data_is_refused_in_words() {
        let refused = |text: &str| parse("acme", "db", text).unwrap_err();
        assert!(refused("usage: db start").contains("is not XML"));
        assert!(refused("").contains("is not XML"));
        assert!(refused("<html/>").contains("describes a 'html'"));
        assert!(refused(&" ".repeat(BYTES_MAX + 1)).contains("longer than"));
        let many = "<parameter name='a'/>".repeat(2);
        let many = format!("<resource-agent><parameters>{many}</parameters></resource-agent>");
        assert!(refused(&many).contains("two properties 'a'"));
        assert!(refused(&many.replace("'a'", "''")).contains("without a name"));
        assert!(refused(&many.replace("'a'", "'a b'")).contains("not a valid property name"));
        let deep = format!("{}{}", "<a>".repeat(30_000), "</a>".repeat(20_000));
        assert!(refused(&deep).contains("is not XML"));
        let bomb = r#"<!DOCTYPE r [<!ENTITY a "aaaaaaaaaa"><!ENTITY b "&a;&a;&a;&a;&a;&a;&a;&a;&a;&a;">
            <!ENTITY c "&b;&b;&b;&b;&b;&b;&b;&b;&b;&b;"><!ENTITY d "&c;&c;&c;&c;&c;&c;&c;&c;&c;&c;">
            <!ENTITY e "&d;&d;&d;&d;&d;&d;&d;&d;&d;&d;"><!ENTITY f "&e;&e;&e;&e;&e;&e;&e;&e;&e;&e;">]>
            <resource-agent><longdesc>&f;</longdesc></resource-agent>"#;
        assert!(refused(bomb).contains("is not XML"));
        // Cut anywhere, it is refused or makes a schema that is sound; it never panics.
        for cut in (0..GOOD.len()).filter(|&i| GOOD.is_char_boundary(i)) {
            let _ = parse("acme", "db", &GOOD[..cut]);
        }
    }

    #[test]
    fn times_are_read_with_their_units() {
        let all = [
            ("20", 20_000),
            ("20s", 20_000),
            ("100 ms", 100),
            ("5min", 300_000),
            ("1h", 3_600_000),
        ];
        for (text, ms) in all {
            assert_eq!(milliseconds(text), Some(ms), "{text}");
        }
        for bad in ["", "s", "-1", "20x", "99999999999999999999"] {
            assert_eq!(milliseconds(bad), None, "{bad}");
        }
    }
}
