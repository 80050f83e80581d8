//! Watches the access settings in the cluster database.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tokio::sync::watch;
use wolfpack_admin::access::{ACCESS_KEY, Access};
use wolfpack_admin::api::Request;
use wolfpack_client::ClientError;
use wolfpack_insight::{Service, access};

/// The service may just be starting anew.
const PAUSE: Duration = Duration::from_secs(1);

/// Follows the settings on a thread of its own. None until they are known.
pub(crate) fn follow(service: Service) -> std::io::Result<watch::Receiver<Option<Arc<Access>>>> {
    let (news, settings) = watch::channel(None);
    thread::Builder::new().name("settings".into()).spawn(move || {
        let mut said = String::new();
        while !news.is_closed() {
            // Without a service nothing can be answered: the last settings stay, and an old token opens nothing.
            if let Err(e) = listen(&service, &news) {
                let why = e.to_string();
                if why != said {
                    tracing::warn!("the settings of the API are not followed: {why}");
                    said = why;
                }
            }
            if is_replaced() {
                tracing::info!("the package was upgraded: this process ends for the new one");
                std::process::exit(0);
            }
            thread::sleep(PAUSE);
        }
    })?;
    Ok(settings)
}

/// Whether this program's file was replaced. A service that has restarted is then of the new release too.
fn is_replaced() -> bool {
    let own = std::fs::read_link("/proc/self/exe");
    own.is_ok_and(|path| path.to_string_lossy().ends_with(" (deleted)"))
}

/// Reads the settings, and again after each change.
fn listen(service: &Service, news: &watch::Sender<Option<Arc<Access>>>) -> Result<(), ClientError> {
    // The watch begins before the first look, so that no change falls between the two.
    let watch = Request::TreeWatch { key: ACCESS_KEY.to_owned(), recursive: true };
    let changes = service.connect()?.watch(&watch)?;
    tell(service, news)?;
    for change in changes {
        change?;
        tell(service, news)?;
    }
    Ok(())
}

fn tell(service: &Service, news: &watch::Sender<Option<Arc<Access>>>) -> Result<(), ClientError> {
    let access = Arc::new(access::read_with_keys(service)?);
    news.send_if_modified(|known| {
        let is_new = known.as_ref() != Some(&access);
        *known = Some(access);
        is_new
    });
    Ok(())
}
