//! Variables for interpolation. The shell's variables override those from `.env` files.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

/// A line of an env file: a name and its value. `None` means that the line has no `=`, so the value
/// comes from the environment.
pub(crate) type Assignment = (String, Option<String>);

#[derive(Clone, Default)]
pub(crate) struct Environment {
    /// The environment that takes precedence over `variables`. It is shared, because included files
    /// use the environment of the including file.
    overrides: Option<Rc<Environment>>,
    variables: BTreeMap<String, String>,
}

/// Prints the names only: values may be secrets.
impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.variables.keys()).finish()
    }
}

impl Environment {
    pub(crate) fn new(variables: BTreeMap<String, String>) -> Environment {
        Environment {
            overrides: None,
            variables,
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let overriding = self.overrides.as_ref().and_then(|it| it.get(name));
        overriding.or_else(|| self.variables.get(name).map(String::as_str))
    }

    /// Returns a copy with one more variable, which takes precedence over all others.
    pub(crate) fn with(&self, name: &str, value: &str) -> Environment {
        let mut variables = self.flatten();
        variables.insert(name.to_owned(), value.to_owned());
        Environment::new(variables)
    }

    /// Adds the variables of env files to an environment that takes precedence over them. Later
    /// files override earlier ones.
    pub(crate) fn with_env_files(
        overrides: Rc<Environment>,
        assignments: Vec<Assignment>,
    ) -> Environment {
        let set = |(name, value): Assignment| Some((name, value?));
        let variables = assignments.into_iter().filter_map(set).collect();
        Environment {
            overrides: Some(overrides),
            variables,
        }
    }

    /// Returns all variables, each with the value that takes precedence.
    fn flatten(&self) -> BTreeMap<String, String> {
        let mut variables = self.variables.clone();
        if let Some(overrides) = &self.overrides {
            variables.extend(overrides.flatten());
        }
        variables
    }
}
