//! A Compose file that a user has pasted. It has no directory, no variables and no other files.

use super::{DeployOptions, PreparedStack, Purpose};
use crate::connection::Client;
use crate::error::Error;
use crate::event::Event;
use common::Name;
use compose::model::Content;
use compose::{FileError, FileReader, Loaded, Request, Strictness};
use std::path::{Path, PathBuf};

const FILE_NAME: &str = "compose.yml";

#[derive(Debug, Clone)]
pub struct PastedFile {
    pub stack: Name,
    pub text: String,
}

impl PastedFile {
    /// Its relative paths become data there, as in a deployment from a laptop.
    fn directory(&self) -> PathBuf {
        Path::new(compose::spec::STACKS_DIRECTORY).join(self.stack.as_str())
    }
}

impl FileReader for PastedFile {
    fn is_project_trusted(&self) -> bool {
        false
    }

    fn read(&self, path: &Path, _: usize) -> Result<Vec<u8>, FileError> {
        if path == self.directory().join(FILE_NAME) {
            Ok(self.text.clone().into_bytes())
        } else {
            Err(FileError::Missing)
        }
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
        let request = Request {
            files: vec![FILE_NAME.into()],
            current_directory: file.directory(),
            project_directory: None,
            environment: Default::default(),
            env_files: Vec::new(),
            profiles: Vec::new(),
            services: Vec::new(),
            stack: Some(file.stack.to_string()),
            strictness: Strictness::Lenient,
        };
        let loaded = compose::load(&request, file).map_err(|it| self.compose_error(it))?;

        self.report_compose_warnings(&loaded.warnings);
        self.report_missing_files(&loaded);

        let mut prepared = self.prepare_stack(&loaded, options, purpose).await?;

        // The user's own text has comments and the short syntax, but must not reveal a secret.
        if !compose::may_reveal_secret(&file.text) {
            prepared.spec.file.clone_from(&file.text);
        }
        Ok(prepared)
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
