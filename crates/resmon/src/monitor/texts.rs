//! The texts that leave a resource of any type: they are cleaned of its secrets, and its output at a
//! failure is kept until the next boot.

use std::fs;
use std::path::{Path, PathBuf};

use wolfpack_kinds::redaction::Secrets;
use wolfpack_supervision::secret_files;
use wolfpack_types::ResourceId;
use wolfpack_types::monitor::ResourceSpec;

pub(super) fn clean(spec: &ResourceSpec, text: &str) -> String {
    let mut secrets = Secrets::default();
    secrets.add_resource(spec.kind.name(), &spec.properties);
    secret_files::hide(&secrets, text)
}

fn file(run_dir: &Path, resource: ResourceId) -> PathBuf {
    run_dir.join(format!("failure-{resource}.txt"))
}

pub(super) fn keep(run_dir: &Path, resource: ResourceId, output: &str) {
    if let Err(e) = wolfpack_host::replace_file(&file(run_dir, resource), output.as_bytes(), 0o600)
    {
        tracing::info!("the output of a failed resource is not kept: {e}");
    }
}

pub(super) fn kept(run_dir: &Path, resource: ResourceId) -> Result<String, String> {
    fs::read_to_string(file(run_dir, resource)).map_err(|_| {
        "that node keeps no output of it, neither of a running program nor of a failure; see its journal".into()
    })
}
