//! Fills in the configs and secrets that are templates.

use super::{ConfigMounts, ConfigWriteError};
use common::config::{ConfigKind, ConfigRef};
use common::container::ContainerSpec;
use common::service::placeholder::files::FileFunction;
use common::service::placeholder::{PlaceholderContext, secrets};
use common::task::assignment::Assignment;
use zeroize::Zeroizing;

impl ConfigMounts {
    pub(super) fn expand_template(
        &self,
        file: &ConfigRef,
        assignment: &Assignment,
        context: &PlaceholderContext,
    ) -> Result<Zeroizing<Vec<u8>>, ConfigWriteError> {
        let template = Zeroizing::new(self.text_of(file)?);
        let container = &assignment.spec.container;

        match assignment.expand_file(&template, context, |it| self.call(it, container)) {
            Ok(text) => Ok(Zeroizing::new(text.into_bytes())),
            // The error quotes the template, and viewers can read it.
            Err(ConfigWriteError::Template(_)) if file.kind.is_encrypted() => {
                Err(ConfigWriteError::SecretTemplate)
            }
            Err(error) => Err(error),
        }
    }

    fn call(
        &self,
        function: FileFunction<'_>,
        container: &ContainerSpec,
    ) -> Result<String, ConfigWriteError> {
        let (kind, name) = match function {
            FileFunction::Env(name) => return self.variable(name, container),
            FileFunction::Config(name) => (ConfigKind::Config, name),
            FileFunction::Secret(name) => (ConfigKind::Secret, name),
        };

        let file = container
            .config_refs
            .iter()
            .find(|it| it.is_named(kind, name));
        self.text_of(file.ok_or_else(|| ConfigWriteError::NoVariable(function.to_string()))?)
    }

    /// As in Docker, a variable that is not set is empty.
    fn variable(&self, name: &str, container: &ContainerSpec) -> Result<String, ConfigWriteError> {
        let filled = secrets::fill_in(container, |it, source| self.value_of(it, source))?;

        let mut variables = filled.env.iter().filter_map(|it| it.split_once('='));
        let (_, value) = variables.rfind(|(key, _)| *key == name).unwrap_or_default();
        Ok(value.to_owned())
    }

    fn text_of(&self, file: &ConfigRef) -> Result<String, ConfigWriteError> {
        let content = self.plain_content(file)?;
        let text = str::from_utf8(&content).map_err(|_| ConfigWriteError::NoText)?;
        Ok(text.to_owned())
    }
}
