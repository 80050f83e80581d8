//! The README's commands for real machines, and the `status` that it shows.

use anyhow::{Context, Result, ensure};
use wolfpack_vmlab::scenario::with_cluster;
use wolfpack_vmlab::{Debian, roles};

const README: &str = include_str!("../../../README.md");

#[test]
fn the_role_is_created_and_status_looks_as_shown() -> Result<()> {
    let role = README.lines().find(|line| line.starts_with("a# wolfpack role create"));
    let role = role.context("the README creates no role")?.trim_start_matches("a# ");
    let (_, shown) = README.split_once("a# wolfpack status\n").context("it shows no status")?;
    let (shown, _) = shown.split_once("```").context("the status has no end")?;
    with_cluster("readme", roles::containers(Debian::Thirteen), |cluster| {
        cluster.make_with_witness()?;
        cluster.shown("a", role)?;
        cluster.wait_witness()?;
        let printed = cluster.shown("a", "wolfpack status")?;
        ensure!(without_numbers(&printed) == without_numbers(shown), "the README shows:\n{shown}");
        Ok(())
    })
}

fn without_numbers(text: &str) -> Vec<&str> {
    let is_number =
        |word: &str| word.contains(|c: char| c.is_ascii_digit()) || ["ms", "s"].contains(&word);
    text.split_whitespace().filter(|word| !is_number(word)).collect()
}
