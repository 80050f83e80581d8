//! Text output for `status` and the metrics.

use std::fmt::Write;

use crate::register::{Report, lack_in_words};
use crate::registers::Registers;

fn line(report: &Report) -> String {
    let nodes: Vec<String> = report.nodes.iter().map(ToString::to_string).collect();
    let state = match (&report.trouble, report.claimed, nodes.as_slice()) {
        (Some(why), ..) => return format!("NOT USED: {why}"),
        (None, false, _) => return "no cluster has used its line yet".into(),
        (None, true, []) => "no node is connected".into(),
        (None, true, [one]) => format!("node {one} is connected"),
        (None, true, more) => format!("nodes {} are connected", more.join(", ")),
    };
    let last = report.work.last.map_or_else(String::new, |last| {
        format!(", last write {} s ago", last.elapsed().as_secs())
    });
    format!("{state}{last}, {} MiB", report.size >> 20)
}

/// What `wolfpack-witness status` shows.
pub(crate) fn status(registers: &Registers) -> String {
    let (reports, damaged) = registers.report();
    let mut text = String::new();
    for report in &reports {
        let _ = writeln!(text, "{}: {}", report.name, line(report));
        if report.lacking > 0 {
            let _ = writeln!(text, "{}: WARNING: {}", report.name, lack_in_words(report.lacking));
        }
    }
    for (name, why) in damaged {
        let _ = writeln!(text, "{name}: NOT USED: {why}");
    }
    if text.is_empty() {
        text = "no cluster is invited yet: 'wolfpack-witness invite NAME'\n".into();
    }
    text
}

/// The same in the text format of Prometheus.
pub(crate) fn metrics(registers: &Registers, connections: usize) -> String {
    let (reports, damaged) = registers.report();
    let mut text = String::new();
    let mut family = |name: &str, kind: &str, help: &str, value: &dyn Fn(&Report) -> f64| {
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        for report in &reports {
            let _ = writeln!(text, "{name}{{cluster=\"{}\"}} {}", report.name, value(report));
        }
    };
    let float = |number: u64| number as f64;
    let usable = |r: &Report| f64::from(u8::from(r.trouble.is_none()));
    family("wolfpack_witness_usable", "gauge", "1 if the cluster can use it.", &usable);
    let nodes = |r: &Report| float(r.nodes.len() as u64);
    family("wolfpack_witness_nodes", "gauge", "Nodes that are connected.", &nodes);
    let used = |r: &Report| float(r.used);
    family("wolfpack_witness_used_bytes", "gauge", "Bytes on the disk.", &used);
    let size = |r: &Report| float(r.size);
    family("wolfpack_witness_size_bytes", "gauge", "Most bytes that it may have.", &size);
    let lacking = |r: &Report| float(r.lacking);
    let help = "Bytes that the disk lacks for its size.";
    family("wolfpack_witness_lacking_bytes", "gauge", help, &lacking);
    let reads = |r: &Report| float(r.work.reads);
    family("wolfpack_witness_reads_total", "counter", "Reads.", &reads);
    let writes = |r: &Report| float(r.work.writes);
    family("wolfpack_witness_writes_total", "counter", "Durable writes.", &writes);
    let writing = |r: &Report| r.work.writing.as_secs_f64();
    let help = "Time until writes were durable.";
    family("wolfpack_witness_write_seconds_total", "counter", help, &writing);
    let failures = |r: &Report| float(r.work.failures);
    family("wolfpack_witness_failures_total", "counter", "Requests that failed.", &failures);
    let _ = writeln!(
        text,
        "# HELP wolfpack_witness_connections Open connections.\n\
         # TYPE wolfpack_witness_connections gauge\n\
         wolfpack_witness_connections {connections}\n\
         # HELP wolfpack_witness_damaged Files that cannot be read.\n\
         # TYPE wolfpack_witness_damaged gauge\n\
         wolfpack_witness_damaged {}",
        damaged.len()
    );
    text
}
