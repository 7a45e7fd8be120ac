//! `extends`: a service inherits the configuration of another service.

use crate::passes::loader::{FileContext, Loader, parent};
use crate::passes::merge::merge_services;
use crate::problem::{Fault, quote};
use crate::source::Position;
use crate::yaml::budget::cost_of;
use crate::yaml::node::{MergeMode, YamlNode};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const CHAIN_MAX: usize = 32;

/// Identifies a service across files.
#[derive(Clone, PartialEq, Eq)]
struct ServiceKey {
    file: PathBuf,
    name: String,
}

/// Resolves `extends` in all services of the file.
pub(crate) fn extend_all(
    loader: &mut Loader<'_>,
    file: &mut YamlNode,
    path: &Path,
    context: &FileContext,
) -> Result<(), Fault> {
    let extending = file
        .map_at("services")
        .filter(|(_, it)| it.node.get("extends").is_some());
    let names: Vec<String> = extending.map(|(name, _)| name.clone()).collect();
    if names.is_empty() {
        return Ok(());
    }

    let mut extender = Extender {
        loader,
        files: BTreeMap::new(),
        chain: Vec::new(),
    };

    extender.files.insert(path.to_owned(), file.clone());
    for name in names {
        let at = file.get("services").map_or(file.at, |it| it.at);
        let key = ServiceKey {
            file: path.to_owned(),
            name: name.clone(),
        };
        let service = extender.service(&key, at, context)?;
        let services = file.get_mut("services");
        if let Some(entry) = services.and_then(|services| services.node.get_mut(&name)) {
            entry.node = service;
        }
    }

    Ok(())
}

struct Extender<'a, 'b> {
    loader: &'a mut Loader<'b>,
    files: BTreeMap<PathBuf, YamlNode>,
    /// The services that are being resolved. Each extends the next, so a repetition is a cycle.
    chain: Vec<ServiceKey>,
}

impl Extender<'_, '_> {
    /// Returns the service merged with all services it extends. `at` is where it was named.
    fn service(
        &mut self,
        key: &ServiceKey,
        at: Position,
        context: &FileContext,
    ) -> Result<YamlNode, Fault> {
        if self.chain.contains(key) {
            let names: Vec<&str> = self.chain.iter().map(|it| it.name.as_str()).collect();
            let cycle = quote(&format!("{} → {}", names.join(" → "), key.name));
            return Err(Fault::new(
                at,
                format!("circular reference in `extends`: {cycle}"),
            ));
        }

        if self.chain.len() == CHAIN_MAX {
            let text = format!("the `extends` chain is longer than {CHAIN_MAX} services");
            return Err(Fault::new(at, text));
        }

        let mut own = self.find(key, at)?;
        self.loader.budget.spend(at, cost_of(&own))?;
        let Some(extends) = own.as_map_mut().and_then(|map| map.remove("extends")) else {
            return Ok(own);
        };
        if extends.node.is_null() || extends.node.merge_mode == MergeMode::Remove {
            return Ok(own);
        }

        let Some(name) = extends.node.text_at("service") else {
            return Err(
                Fault::new(extends.node.at, "`extends` needs a service name")
                    .hint("write `extends: {service: NAME}`; add `file: FILE` for another file"),
            );
        };

        let mut keys = extends.node.as_map().into_iter().flatten();
        if let Some((unknown, entry)) = keys.find(|(key, _)| *key != "service" && *key != "file") {
            let text = format!("unknown key {} in `extends`", quote(unknown));
            self.loader.report.error(Fault::new(entry.at, text));
        }

        let (file, context) = self.open(key, &extends.node, context)?;
        let base_key = ServiceKey {
            file,
            name: name.to_owned(),
        };
        self.chain.push(key.clone());
        let base = self.service(&base_key, extends.node.at, &context)?;
        self.chain.pop();
        Ok(merge_services(base, own))
    }

    /// Loads the file named by `extends`, once.
    fn open(
        &mut self,
        key: &ServiceKey,
        extends: &YamlNode,
        context: &FileContext,
    ) -> Result<(PathBuf, FileContext), Fault> {
        let Some(file) = extends.text_at("file") else {
            return Ok((key.file.clone(), context.clone()));
        };

        let path = self.loader.sources.resolve(extends.at, file);
        // Relative paths start at that file, because several projects can share it.
        let context = FileContext {
            directory: parent(&path),
            ..context.clone()
        };
        if !self.files.contains_key(&path) {
            let read = self.loader.file(&path, &context, Some(extends.at))?;
            self.files.insert(path.clone(), read);
        }

        Ok((path, context))
    }

    fn find(&self, key: &ServiceKey, at: Position) -> Result<YamlNode, Fault> {
        let name = &key.name;
        let file = self.files.get(&key.file);
        let services = file.and_then(|it| it.get("services")?.as_map());
        if let Some(entry) = services.and_then(|it| it.get(name)) {
            return Ok(entry.node.clone());
        }

        let text = format!("cannot extend service {}: no such service", quote(name));
        let known = services
            .into_iter()
            .flatten()
            .map(|(name, _)| name.as_str());
        Err(Fault::new(at, text).suggest(name, known))
    }
}
