//! Each judge objects to a violation that is planted behind the cluster's back.

use anyhow::{Result, bail};
use wolfpack_vmlab::Debian;
use wolfpack_vmlab::scenario::with_cluster;

use crate::judges::Violation;
use crate::site::{self, Site};

fn expect(violation: Violation, verdict: Result<()>) -> Result<()> {
    match verdict {
        Ok(()) => bail!("no judge has found {violation:?}"),
        Err(e) if e.downcast_ref() == Some(&violation) => Ok(()),
        Err(other) => Err(other),
    }
}

#[test]
fn each_judge_finds_its_violation() -> Result<()> {
    with_cluster("planted", site::options(Debian::Thirteen, false), |cluster| {
        let verdict = Site::with(cluster, &[], "", |site| {
            site.chore("a", "sql -c 'DELETE FROM t'")?;
            expect(Violation::LostWrite, site.judges.nothing_is_lost().map(drop))?;

            let (owner, forecast) = site.forecast("proxy")?;
            let standby = site.cluster.other(&owner);
            site.chore(&standby, "close_the_proxys_port")?;
            expect(Violation::WasNotWell, site.try_forecast(&owner, &forecast))?;

            site.chore(&standby, "timeout 2 worker || true")
        });
        expect(Violation::RanTwice, verdict)
    })
}
