//! Resolves a path through modules, re-exports and globs to the definition of its item.

use super::modules::{Modules, Segments};

/// An item of the crate.
pub(super) struct Definition {
    pub(super) module: Segments,
    pub(super) name: String,
}

/// Resolves `path` in the module `from`. Returns `None` for a module, and for anything outside this crate.
pub(super) fn definition(modules: &Modules, from: &Segments, path: &Segments) -> Option<Definition> {
    let mut search = Search { modules, in_progress: Vec::new() };
    match search.follow(from, path, Prefer::Item) {
        Resolution::Item(definition) => Some(definition),
        Resolution::Module(_) | Resolution::Foreign => None,
    }
}

enum Resolution {
    Module(Segments),
    Item(Definition),
    Foreign,
}

/// A module and a function may have the same name. Before `::`, the name refers to the module.
#[derive(Clone, Copy, PartialEq)]
enum Prefer {
    Module,
    Item,
}

struct Search<'a> {
    modules: &'a Modules,
    /// The stack of lookups in progress. Globs can recurse into them, and so does `use anyhow::anyhow`.
    in_progress: Vec<(Segments, String, Prefer)>,
}

impl Search<'_> {
    fn follow(&mut self, from: &Segments, path: &Segments, at_end: Prefer) -> Resolution {
        let mut module = from.clone();
        for (position, name) in path.iter().enumerate() {
            let prefer = if position + 1 == path.len() { at_end } else { Prefer::Module };
            match self.look_up(&module, name, prefer) {
                Some(Resolution::Module(next)) => module = next,
                // The rest of the path is a variant or a method.
                Some(item_or_foreign) => return item_or_foreign,
                None if position == 0 => return Resolution::Foreign,
                // The code compiles, so a macro must define the name in that module.
                None => return Resolution::Item(Definition { module, name: name.clone() }),
            }
        }
        Resolution::Module(module)
    }

    fn look_up(&mut self, module: &Segments, name: &str, prefer: Prefer) -> Option<Resolution> {
        match name {
            "crate" => return Some(Resolution::Module(Vec::new())),
            "self" => return Some(Resolution::Module(module.clone())),
            "super" => return Some(Resolution::Module(module.split_last()?.1.to_vec())),
            _ => {}
        }
        let lookup = (module.clone(), name.to_owned(), prefer);
        if self.in_progress.contains(&lookup) {
            return None;
        }
        self.in_progress.push(lookup);
        let resolution = match prefer {
            Prefer::Module => self
                .child(module, name)
                .or_else(|| self.aliased(module, name, prefer))
                .or_else(|| self.defined(module, name)),
            Prefer::Item => self
                .defined(module, name)
                .or_else(|| self.aliased(module, name, prefer))
                .or_else(|| self.child(module, name)),
        };
        let resolution = resolution.or_else(|| self.through_globs(module, name, prefer));
        self.in_progress.pop();
        resolution
    }

    fn child(&self, module: &Segments, name: &str) -> Option<Resolution> {
        let mut child = module.clone();
        child.push(name.to_owned());
        self.modules.contains_key(&child).then_some(Resolution::Module(child))
    }

    fn defined(&self, module: &Segments, name: &str) -> Option<Resolution> {
        let is_defined = self.modules[module].definitions.contains(name);
        is_defined.then(|| Resolution::Item(Definition { module: module.clone(), name: name.to_owned() }))
    }

    fn aliased(&mut self, module: &Segments, name: &str, prefer: Prefer) -> Option<Resolution> {
        let path = self.modules[module].aliases.get(name)?;
        Some(self.follow(module, path, prefer))
    }

    fn through_globs(&mut self, module: &Segments, name: &str, prefer: Prefer) -> Option<Resolution> {
        let globs = &self.modules[module].globs;
        globs.iter().find_map(|glob| match self.follow(module, glob, Prefer::Module) {
            Resolution::Module(source) => self.look_up(&source, name, prefer),
            Resolution::Item(_) | Resolution::Foreign => None,
        })
    }
}
