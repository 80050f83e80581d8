//! `wolfpack status` where a real service has as many groups and resources, which are offline.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use wolfpack_admin::api::{Reply, Request};
use wolfpack_client::Client;
use wolfpack_lab::lab::LabOptions;
use wolfpack_lab::node::LabQuorum;
use wolfpack_lab::scenarios::Stage;

use super::{GROUPS, RESOURCES, Spread};

const TIMEOUT: Duration = Duration::from_secs(120);
/// Groups that are made by one request: a request has at most a megabyte.
const AT_ONCE: usize = 50;
const RUNS: usize = 15;

/// Its time as people see it, and with `--json`.
pub(super) fn measure(release: &Path) -> Result<(Spread, Spread)> {
    let mut say = |line: &str| eprintln!("    {line}");
    let options = LabOptions {
        nodes: 1,
        quorum: LabQuorum::Local,
        binaries: Some(release.to_owned()),
        ..LabOptions::default()
    };
    let mut stage = Stage::new(options, &mut say)?;
    stage.make_empty_cluster()?;
    fill(&mut stage)?;
    Ok((timed(&stage, &["status"])?, timed(&stage, &["--json", "status"])?))
}

/// Gives a cluster as many groups and resources.
///
/// # Errors
/// It does not take them.
pub(crate) fn fill(stage: &mut Stage<'_>) -> Result<()> {
    let mut client = Client::connect(&stage.lab.node("a").socket(), TIMEOUT)?;
    let groups: Vec<usize> = (0..GROUPS).collect();
    for groups in groups.chunks(AT_ONCE) {
        let changes = groups.iter().flat_map(|&g| group(g)).collect();
        match client.request(&Request::ConfigApply { changes, dry_run: false, text: None })? {
            Reply::Done { .. } => {}
            other => bail!("the configuration was answered by {other:?}"),
        }
    }
    let seen = stage.lab.status("a")?.resources.len();
    ensure!(seen == GROUPS * RESOURCES, "there are {seen} resources");
    stage.say(&format!("{seen} resources are there"));
    Ok(())
}

fn group(g: usize) -> Vec<Request> {
    let mut all = vec![Request::GroupCreate {
        group: format!("g{g}"),
        preferred: vec!["a".into()],
        every: None,
    }];
    all.extend((0..RESOURCES).map(|r| Request::ResourceCreate {
        resource: format!("g{g}r{r}"),
        group: format!("g{g}"),
        kind: "generic-application".into(),
        properties: BTreeMap::from([("command".into(), "/usr/local/bin/site --port 8080".into())]),
        depends_on: r.checked_sub(1).map(|r| format!("g{g}r{r}")).into_iter().collect(),
    }));
    all
}

fn timed(stage: &Stage<'_>, args: &[&str]) -> Result<Spread> {
    let mut took = Vec::new();
    for _ in 0..RUNS {
        let began = Instant::now();
        let out = stage.lab.wolfpack_raw("a", args)?;
        took.push(began.elapsed().as_secs_f64() * 1000.0);
        ensure!(out.status.success(), "wolfpack {args:?}: {}", out.status);
    }
    took.sort_by(f64::total_cmp);
    Ok(Spread { min_ms: took[0], median_ms: took[RUNS / 2], max_ms: took[RUNS - 1] })
}
