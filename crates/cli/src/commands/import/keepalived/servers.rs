//! Converts a `virtual_server` to a load balancer on the address of its VRRP instance.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use wolfpack_kinds::load_balancer;

use super::File;
use super::syntax::Statement;
use crate::commands::import::{Report, object};

type Fields = BTreeMap<&'static str, String>;

const METHOD: [&str; 2] = ["lb_kind", "lvs_method"];

fn place(s: &Statement, port: u16) -> Result<SocketAddr, String> {
    let ip = s.word(1).and_then(|ip| ip.parse::<IpAddr>().ok());
    let port = s.word(2).map_or(Some(port), |port| port.parse().ok()).filter(|&port| port > 0);
    ip.zip(port)
        .map(SocketAddr::from)
        .ok_or_else(|| format!("line {} has no address with a port", s.line))
}

fn number(s: &Statement) -> Result<f64, String> {
    let number = s.word(1).and_then(|word| word.parse().ok()).filter(|n: &f64| *n >= 0.0);
    number.ok_or_else(|| format!("'{}' in line {} needs a number", s.keyword(), s.line))
}

/// A setting that may stand at every level, or else one that is left out.
fn setting(s: &Statement, fields: &mut Fields, report: &mut Report) -> Result<(), String> {
    let (name, value, (least, most)) = match s.keyword() {
        "delay_loop" => ("check_interval_ms", number(s)? * 1000.0, (100.0, 600_000.0)),
        "connect_timeout" => ("check_timeout_ms", number(s)? * 1000.0, (100.0, 15_000.0)),
        "retry" | "nb_get_retry" => ("check_failures", number(s)? + 1.0, (1.0, 1000.0)),
        other => {
            report.left_out(s.line, format!("'{other}': a load balancer has no such setting"));
            return Ok(());
        }
    };
    let kept = format!("{:.0}", value.clamp(least, most));
    if !(least..=most).contains(&value) {
        report.changed(
            s.line,
            format!("'{}' becomes {name}={kept}, which is the limit", s.keyword()),
        );
    }
    fields.insert(name, kept);
    Ok(())
}

fn check(
    s: &Statement,
    scheme: &str,
    own_port: u16,
    fields: &mut Fields,
    report: &mut Report,
) -> Result<(), String> {
    let mut port = String::new();
    let mut path = None;
    for part in s.block.iter().flat_map(|part| {
        if part.keyword() == "url" { &part.block } else { std::slice::from_ref(part) }
    }) {
        match (part.keyword(), part.word(1).unwrap_or_default()) {
            ("connect_port", given) if given == own_port.to_string() => {}
            ("connect_port", given) => port = format!(":{given}"),
            ("path", given) if path.is_none() => {
                path = Some(format!("/{}", given.trim_start_matches('/')))
            }
            ("status_code", _) => {
                report.changed(part.line, "'status_code': every status below 400 passes")
            }
            _ => setting(part, fields, report)?,
        }
    }
    fields.insert("check", format!("{scheme}{port}{}", path.unwrap_or_default()));
    Ok(())
}

/// Its weight, and the properties of its check.
fn real_server(s: &Statement, port: u16, report: &mut Report) -> Result<(f64, Fields), String> {
    let mut weight = 1.0;
    let mut fields = Fields::new();
    for part in &s.block {
        let scheme = [("TCP_CHECK", "tcp"), ("HTTP_GET", "http"), ("SSL_GET", "https")]
            .into_iter()
            .find(|(k, _)| *k == part.keyword());
        match (part.keyword(), scheme) {
            ("weight", _) => weight = number(part)?,
            (own, _) if METHOD.contains(&own) => {
                return Err("its servers have methods of their own".into());
            }
            (_, Some(_)) if fields.contains_key("check") => {
                report.left_out(part.line, "a second check of a server")
            }
            (_, Some((_, scheme))) => check(part, scheme, port, &mut fields, report)?,
            _ => setting(part, &mut fields, report)?,
        }
    }
    Ok((weight, fields))
}

fn mode(s: &Statement, report: &mut Report) -> Result<&'static str, String> {
    let method =
        s.block.iter().rfind(|part| METHOD.contains(&part.keyword())).and_then(|part| part.word(1));
    match &*method.unwrap_or("NAT").to_ascii_uppercase() {
        "DR" => Ok("direct"),
        "NAT" => {
            report.changed(s.line, "NAT becomes mode=gateway: the servers' gateway must be an address of the same group");
            Ok("gateway")
        }
        other => Err(format!("the method {other} is not supported")),
    }
}

fn properties(s: &Statement, port: u16, report: &mut Report) -> Result<Fields, String> {
    let mode = mode(s, report)?;
    // IPVS ignores the port of a server to which it routes directly.
    let server = |part| {
        place(part, port)
            .map(|given| if mode == "direct" { (given.ip(), port).into() } else { given })
    };
    let mut fields =
        Fields::from([("port", port.to_string()), ("mode", mode.into()), ("check", "none".into())]);
    let mut servers = Vec::new();
    let mut checks = None;
    let mut weighs = true;
    for part in s.block.iter().filter(|part| !METHOD.contains(&part.keyword())) {
        match (part.keyword(), &*part.word(1).unwrap_or_default().to_ascii_lowercase()) {
            ("protocol", protocol) => drop(fields.insert("protocol", protocol.into())),
            ("persistence_timeout", "0") => {}
            ("persistence_timeout", _) | ("lb_algo" | "lvs_sched", "sh" | "mh") => {
                drop(fields.insert("affinity", "client".into()))
            }
            ("lb_algo" | "lvs_sched", scheduler) => {
                weighs = !["rr", "lc"].contains(&scheduler);
                report.changed(
                    part.line,
                    format!("scheduler '{scheduler}': connections are spread by a hash"),
                );
            }
            ("sorry_server", _) => drop(fields.insert("fallback", server(part)?.to_string())),
            ("real_server", _) => {
                let address = server(part)?;
                let (weight, own) = real_server(part, address.port(), report)?;
                servers.push((address, weight));
                if *checks.get_or_insert_with(|| own.clone()) != own {
                    report.changed(
                        part.line,
                        format!("{address} gets the check of the first server"),
                    );
                }
            }
            _ => setting(part, &mut fields, report)?,
        }
    }
    fields.extend(checks.unwrap_or_default());
    let drained: Vec<_> = servers
        .iter()
        .filter(|(_, weight)| *weight == 0.0)
        .map(|(address, _)| address.to_string())
        .collect();
    if !drained.is_empty() {
        fields.insert("drain", drained.join(","));
    }
    let one = |(address, weight): (SocketAddr, f64)| {
        if weighs && weight > 1.0 { format!("{address}={weight}") } else { address.to_string() }
    };
    fields.insert("servers", servers.into_iter().map(one).collect::<Vec<_>>().join(","));
    let given = fields.iter().map(|(&name, value)| (name.into(), value.clone())).collect();
    load_balancer::read(&given).map(|_| fields).map_err(|e| e.to_string())
}

impl File<'_> {
    pub(super) fn virtual_server(&mut self, s: &Statement) {
        if let Err(why) = self.balancer(s) {
            self.report.left_out(s.line, format!("'{}': {why}", s.words.join(" ")));
        }
    }

    fn balancer(&mut self, s: &Statement) -> Result<(), String> {
        let own = place(s, 0)?;
        let mut notes = Report::default();
        let (group, address) =
            self.addresses.get(&own.ip()).ok_or("no 'vrrp_instance' has its address")?.clone();
        let mut fields = properties(s, own.port(), &mut notes)?;
        let name =
            self.resources.take(&format!("{group}-{}", own.port()), s.line, &mut Report::default());
        self.report.carried(
            s.line,
            format!("{own} becomes the load balancer '{name}' in group '{group}'"),
        );
        self.report.changed.extend(notes.changed);
        self.report.left_out.extend(notes.left_out);
        fields.extend([
            ("group", group),
            ("type", load_balancer::NAME.into()),
            ("depends_on", address),
        ]);
        self.declared.resources.insert(name, object(s.line, fields));
        Ok(())
    }
}
