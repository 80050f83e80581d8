//! Which of the application's files are not as its packages have brought them, and what would not travel.

use std::collections::{BTreeSet, VecDeque};
use std::path::Path;

use wolfpack_host::files::Stat;
use wolfpack_host::{Host, Program, Result};

use super::{Findings, text_of};
use crate::own_copy::{self, HOLDER};

/// So many names are reported for each directory.
pub(crate) const OWN_FILES_MAX: usize = 60;
pub(super) const CERTBOT: &str = "/etc/letsencrypt";
/// The limits of a checkpoint.
const NAMES_MAX: usize = 4096;
const BYTES_MAX: u64 = 8 << 20;

/// The top and its first entries, level by level: one more than a checkpoint may have.
fn first_entries(host: &Host, top: &str, depth: usize) -> Result<Vec<(String, Stat)>> {
    let mut all = vec![(top.to_owned(), host.stat(top.as_ref())?.unwrap_or_default())];
    let mut queue = VecDeque::from([(Path::new(top).to_owned(), depth)]);
    while let Some((directory, depth)) = queue.pop_front() {
        for path in host.entries(&directory, NAMES_MAX + 1 - all.len())? {
            let Some(stat) = host.stat(&path)? else {
                continue;
            };
            if path.ends_with(HOLDER) {
                continue;
            }
            all.push((path.to_string_lossy().into(), stat));
            if depth > 1 && stat.is_directory && !stat.is_link {
                queue.push_back((path, depth - 1));
            }
        }
    }
    Ok(all)
}

pub(super) fn survey(found: &mut Findings<'_>, is_source: bool) -> Result<()> {
    let Findings { survey, host, .. } = *found;
    let shipped = host.shipped_configuration()?;
    for top in survey.data.iter().chain(&survey.checkpoints) {
        let is_checkpoint = survey.checkpoints.contains(top);
        let is_configuration = top.starts_with("/etc/");
        let all = first_entries(host, top, if is_configuration || is_checkpoint { 32 } else { 2 })?;
        let files =
            Vec::from_iter(all.iter().filter(|(_, stat)| stat.is_file).map(|(path, _)| path));
        let (known, own): (Vec<&String>, Vec<_>) =
            files.iter().partition(|path| shipped.contains_key(**path));
        let mut names =
            BTreeSet::from_iter(own.into_iter().filter(|path| !path.contains(".dpkg-")).cloned());
        if !known.is_empty() {
            let sums = host.output(Program::new("md5sum").args(known))?.success()?;
            let sums = sums.lines().filter_map(|line| line.split_once("  "));
            let edited = sums
                .filter(|(sum, path)| shipped.get(*path).is_some_and(|original| original != sum));
            names.extend(edited.map(|(sum, path)| format!("{path}#{sum:.4}")));
        }
        let names = names.iter().take(OWN_FILES_MAX);
        let names =
            names.fold(String::new(), |all, name| format!("{all}{:.60}|", &name[top.len()..]));
        found.all.insert(format!("own {top}"), names);
        if !is_source {
            continue;
        }
        if survey.listed.contains(top) {
            let above = Path::new(top).parent().unwrap_or_else(|| Path::new("/"));
            if host.stat(above)?.is_some() && host.real_path(above)? != above {
                found.add("problem", top, format!("a link leads to {top}; name its target"));
            }
        } else if is_checkpoint {
            let plain = all.iter().filter(|(_, stat)| stat.is_file && !stat.is_link);
            let bytes: u64 = plain.map(|(_, stat)| stat.bytes).sum();
            if all.len() > NAMES_MAX || bytes > BYTES_MAX || host.real_path(top.as_ref())? != *top {
                let excess = format!("is behind a link, or has over {NAMES_MAX} files or 8 MiB");
                found.add("problem", top, format!("{top} {excess}, so it needs a disk"));
            }
        } else if let Some(aside) =
            host.call(format_args!("abandoned {top}"), || Ok(own_copy::abandoned(top.as_ref())))?
        {
            let what = format!(
                "{top} is empty, and a former role has left its old content in {}",
                aside.display()
            );
            found.neighbour(
                top,
                &what,
                "use --existing-data keep for the disk's data, move that content back",
            );
        }
        if is_configuration && survey.carried.iter().all(|path| path != CERTBOT) {
            find_certificates(found, &files)?;
        }
    }
    Ok(())
}

fn find_certificates(found: &mut Findings<'_>, files: &[&String]) -> Result<()> {
    let host = found.host;
    if host.stat(&Path::new(CERTBOT).join("renewal"))?.is_none() {
        return Ok(());
    }
    for file in files {
        if text_of(host, file.as_ref())?.contains(CERTBOT)
            || host.real_path(file.as_ref())?.starts_with(CERTBOT)
        {
            let what =
                format!("{file} uses a certificate of certbot, which the next owner would lack");
            found.neighbour("certbot", &what, "take it along by --with certbot");
            break;
        }
    }
    Ok(())
}
