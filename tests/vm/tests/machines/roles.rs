//! Roles on a real mirror. Only `nfs` needs a kernel of its own; containers play the others.

use anyhow::Result;
use wolfpack_vmlab::roles;

/// Names other roles to play, separated by commas.
const ROLES_VARIABLE: &str = "WOLFPACK_VM_ROLES";

#[test]
fn a_role_on_a_mirror_keeps_what_it_has_acknowledged() -> Result<()> {
    let names = std::env::var(ROLES_VARIABLE).unwrap_or_else(|_| "nfs".into());
    names.split(',').try_for_each(|name| roles::play(name, roles::machines()?))
}

#[test]
fn a_wiki_moves_onto_a_mirror_and_out_again() -> Result<()> {
    wolfpack_vmlab::wiki::play(roles::machines()?)
}
