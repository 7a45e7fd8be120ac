//! A Compose file that a user has pasted or edited. It has no directory, and no other file than a
//! pasted `.env`. Variables that this doesn't set have the values of the last deployment.

use super::{DeployOptions, PreparedStack, Purpose};
use crate::connection::Client;
use crate::error::{Error, ErrorKind};
use crate::event::Event;
use common::Name;
use common::stack::ComposeFile;
use compose::Loaded;
use compose::model::Content;
use std::collections::BTreeMap;
use std::fmt;

/// A Compose file that a user has pasted or edited.
#[derive(Clone)]
pub struct PastedFile {
    pub stack: Name,
    pub text: String,
    /// The content of its `.env`, which may be empty.
    pub env_file: String,
}

/// Leaves out the texts, which may contain passwords.
impl fmt::Debug for PastedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PastedFile").field(&self.stack).finish()
    }
}

impl Client {
    /// Like [`Client::prepare_stack`]. It reads no file of this machine, and builds no image.
    pub async fn prepare_pasted_stack(
        &self,
        file: &PastedFile,
        options: DeployOptions,
        purpose: Purpose,
    ) -> Result<PreparedStack, Error> {
        let edited = ComposeFile {
            text: file.text.clone(),
            variables: self.deployed_variables(&file.stack).await?,
            commit: None,
        };
        let loaded = compose::load_pasted(file.stack.as_str(), &edited, &file.env_file)
            .map_err(|it| self.compose_error(it))?;

        self.report_compose_warnings(&loaded.warnings);
        self.report_missing_files(&loaded);

        self.prepare_stack(&loaded, options, purpose).await
    }

    async fn deployed_variables(&self, stack: &Name) -> Result<BTreeMap<String, String>, Error> {
        match self.stack_file(stack).await {
            Ok(file) => Ok(file.variables),
            // The stack is new, or the cluster has no file of it.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Conflict) => {
                Ok(BTreeMap::new())
            }
            Err(error) => Err(error),
        }
    }

    fn report_missing_files(&self, loaded: &Loaded) {
        let project = &loaded.project;

        for (name, _) in project.services.iter().filter(|(_, it)| it.build.is_some()) {
            let text = format!("{name} is not built, and gets the image that the nodes have");
            self.report(Event::Warning(text));
        }
        for (name, config) in project.configs.iter().chain(&project.secrets) {
            if let Some(Content::File(_)) = config.content {
                let text = format!("the file of {name} is not read, so the deployed content stays");
                self.report(Event::Warning(text));
            }
        }
    }
}
