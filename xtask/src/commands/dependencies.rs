//! Dependencies that nothing uses, as a test: each costs every build its time, and whoever reads the manifest
//! a question.
//!
//! Reads manifests by lines, in the form that they have here. A crate counts as used where its name stands in
//! the code of the package, outside comments.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// The manifests below `root` with what they declare and do not use, as `file:1: what`.
///
/// # Errors
/// A file or directory cannot be read.
pub(crate) fn problems(root: &Path) -> Result<Vec<String>> {
    let mut packages = BTreeMap::new();
    let mut code = Vec::new();
    collect(root, &mut packages, &mut code)?;
    // The workspace's own, whose dependencies the packages take over.
    let workspace = packages.remove(root).unwrap_or_default();
    let mut words: BTreeMap<&Path, BTreeSet<String>> = BTreeMap::new();
    for (path, text) in &code {
        if let Some(package) = path.ancestors().find(|dir| packages.contains_key(*dir)) {
            words.entry(package).or_default().extend(crates_named(text));
        }
    }
    let mut found = Vec::new();
    let mut declared = BTreeSet::new();
    for (dir, manifest) in &packages {
        let name = dir.strip_prefix(root).unwrap_or(dir).join("Cargo.toml");
        let used = words.remove(dir.as_path()).unwrap_or_default();
        for dependency in dependencies(manifest) {
            if !used.contains(&dependency.replace('-', "_")) {
                found.push(format!("{}:1: nothing uses '{dependency}'", name.display()));
            }
            declared.insert(dependency);
        }
    }
    let unused = dependencies(&workspace).into_iter().filter(|name| !declared.contains(name));
    found.extend(unused.map(|name| format!("Cargo.toml:1: no package depends on '{name}'")));
    Ok(found)
}

fn collect(
    dir: &Path,
    packages: &mut BTreeMap<PathBuf, String>,
    code: &mut Vec<(PathBuf, String)>,
) -> Result<()> {
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let entry = entry?;
        let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
        let read = || fs::read_to_string(&path).with_context(|| path.display().to_string());
        if entry.file_type()?.is_dir() {
            // `tests/fuzz/targets` is code; cargo puts what it builds into a `target` of each workspace.
            let built = name == "target" || name.starts_with("target.") || name == "shared";
            if !name.starts_with('.') && !built {
                collect(&path, packages, code)?;
            }
        } else if name == "Cargo.toml" {
            packages.insert(dir.to_owned(), read()?);
        } else if path.extension().is_some_and(|e| e == "rs") {
            code.push((path.clone(), read()?));
        }
    }
    Ok(())
}

/// The names in all sections of dependencies of a manifest.
fn dependencies(manifest: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut inside = false;
    for line in manifest.lines() {
        if let Some(section) = line.strip_prefix('[') {
            inside = section.trim_end_matches(']').ends_with("dependencies");
        } else if inside && line.starts_with(|c: char| c.is_ascii_alphanumeric()) {
            let name = line.split(['.', '=', ' ']).next().unwrap_or_default();
            found.insert(name.to_owned());
        }
    }
    found
}

/// Names in code that may be those of crates: what stands before `::`, and what is used as a whole.
fn crates_named(text: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for line in text.lines() {
        let line = line.trim_start();
        let whole = line.strip_prefix("use ").and_then(|rest| rest.split([';', ' ']).next());
        found.extend(whole.map(str::to_owned));
        let code = if line.starts_with("//") { "" } else { line };
        let parts: Vec<&str> = code.split("::").collect();
        let before = parts.split_last().map_or(&[][..], |(_, before)| before);
        let word = |c: char| !c.is_alphanumeric() && c != '_';
        found.extend(before.iter().filter_map(|part| part.rsplit(word).next()).map(str::to_owned));
    }
    found
}

#[cfg(test)]
mod tests {
    use xtask::step::root;

    use super::*;

    #[test]
    fn nothing_is_declared_in_vain() {
        let found = problems(root()).unwrap();
        assert!(found.is_empty(), "{}", found.join("\n"));
    }

    #[test]
    fn what_is_not_used_is_found() {
        let dir =
            std::env::temp_dir().join(format!("wolfpack-dependencies-{}", std::process::id()));
        let write = |name: &str, text: &str| {
            let path = dir.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write(
            "Cargo.toml",
            "[workspace.dependencies]\nmio = \"1\"\nused-one = \"1\"\nidle = \"1\"\n",
        );
        write(
            "a/Cargo.toml",
            "[package]\nname = \"a\"\n\n[dependencies]\nmio.workspace = true\n\
             used-one = { workspace = true }\n\n[dev-dependencies]\nidle.workspace = true\n",
        );
        write(
            "a/src/lib.rs",
            "//! Of mio::Poll.\nuse used_one;\n// idle::x\nfn f() { g(idler::x()) }\n",
        );
        write("a/b/Cargo.toml", "[dependencies]\nmio.workspace = true\n");
        write("a/b/src/lib.rs", "fn f() { let x = mio::Token(1); }\n");
        let found = problems(&dir);
        fs::remove_dir_all(&dir).unwrap();
        let found = found.unwrap();
        assert_eq!(
            found,
            ["a/Cargo.toml:1: nothing uses 'idle'", "a/Cargo.toml:1: nothing uses 'mio'"]
        );
    }
}
