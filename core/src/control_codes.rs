//! Control codes: forwards a request to the plug-in of a locally running resource and returns its
//! reply.

use wolfpack_admin::api::Reply;
use wolfpack_types::monitor::{
    CONTROL_BYTES_MAX, CONTROL_OUTPUT, CONTROL_OWN, DEFAULT_MONITOR, MonitorCommand,
};
use wolfpack_types::update::Refusal;

use crate::{Core, Output};

/// Refuses a code that is no plug-in's, and too much input.
pub(crate) fn check(code: u32, input: &str) -> Result<(), Refusal> {
    if code < CONTROL_OWN {
        return Err(Refusal::Invalid(format!(
            "code {code} is reserved for the cluster: those of plug-ins begin at {CONTROL_OWN}"
        )));
    }
    if input.len() > CONTROL_BYTES_MAX {
        let why = format!("the input has {} bytes; the limit is {CONTROL_BYTES_MAX}", input.len());
        return Err(Refusal::Invalid(why));
    }
    Ok(())
}

impl Core {
    /// Passes the code on.
    ///
    /// # Errors
    /// The resource does not run here.
    pub(crate) fn pass_code(
        &mut self,
        request: u64,
        name: &str,
        code: u32,
        input: &str,
    ) -> Result<(), Refusal> {
        let resource = self.database.resource_by_name(name)?;
        // Any monitor can read the output that another has kept at a failure.
        let any = (code == CONTROL_OUTPUT).then_some(DEFAULT_MONITOR);
        let Some(monitor) = self.manager.monitor_of_online(resource.id).or(any) else {
            let elsewhere =
                resource.state_by.map(|by| by.node).filter(|n| *n != self.config.me.node);
            let advice =
                elsewhere.map_or_else(String::new, |n| format!(": try node '{}'", self.name(n)));
            return Err(Refusal::Invalid(format!(
                "resource '{name}' is not online on this node{advice}"
            )));
        };
        let command = MonitorCommand::Control {
            request,
            resource: resource.id,
            code,
            input: input.to_owned(),
        };
        self.output(Output::Monitor { monitor, command });
        Ok(())
    }

    pub(crate) fn controlled(&mut self, id: u64, outcome: Result<String, String>) {
        match outcome {
            Ok(output) => self.output(Output::Reply { id, reply: Reply::Controlled { output } }),
            Err(why) => self.reply_refusal(id, &Refusal::Invalid(why)),
        }
    }
}
