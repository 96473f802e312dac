//! Resolves a path through modules, re-exports and globs to the definition of its item.

use super::modules::{Modules, Segments};

/// An item of the crate.
pub(super) struct Definition {
    pub(super) module: Segments,
    pub(super) name: String,
}

/// Resolves `path` in the module `from`. Returns `None` for a module, and for anything outside this crate.
pub(super) fn definition(modules: &Modules, from: &Segments, path: &Segments) -> Option<Definition> {
    let mut search = Search { modules, under_way: Vec::new() };
    match search.follow(from, path, Prefer::Item) {
        Meaning::Item(definition) => Some(definition),
        Meaning::Module(_) | Meaning::Foreign => None,
    }
}

enum Meaning {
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
    under_way: Vec<(Segments, String, Prefer)>,
}

impl Search<'_> {
    fn follow(&mut self, from: &Segments, path: &Segments, at_end: Prefer) -> Meaning {
        let mut module = from.clone();
        for (position, name) in path.iter().enumerate() {
            let prefer = if position + 1 == path.len() { at_end } else { Prefer::Module };
            match self.look_up(&module, name, prefer) {
                Some(Meaning::Module(next)) => module = next,
                // The rest of the path is a variant or a method.
                Some(item_or_foreign) => return item_or_foreign,
                None if position == 0 => return Meaning::Foreign,
                // The code compiles, so a macro must define the name in that module.
                None => return Meaning::Item(Definition { module, name: name.clone() }),
            }
        }
        Meaning::Module(module)
    }

    fn look_up(&mut self, module: &Segments, name: &str, prefer: Prefer) -> Option<Meaning> {
        match name {
            "crate" => return Some(Meaning::Module(Vec::new())),
            "self" => return Some(Meaning::Module(module.clone())),
            "super" => return Some(Meaning::Module(module.split_last()?.1.to_vec())),
            _ => {}
        }
        let question = (module.clone(), name.to_owned(), prefer);
        if self.under_way.contains(&question) {
            return None;
        }
        self.under_way.push(question);
        let meaning = match prefer {
            Prefer::Module => self
                .child(module, name)
                .or_else(|| self.aliased(module, name, prefer))
                .or_else(|| self.defined(module, name)),
            Prefer::Item => self
                .defined(module, name)
                .or_else(|| self.aliased(module, name, prefer))
                .or_else(|| self.child(module, name)),
        };
        let meaning = meaning.or_else(|| self.through_globs(module, name, prefer));
        self.under_way.pop();
        meaning
    }

    fn child(&self, module: &Segments, name: &str) -> Option<Meaning> {
        let mut child = module.clone();
        child.push(name.to_owned());
        self.modules.contains_key(&child).then_some(Meaning::Module(child))
    }

    fn defined(&self, module: &Segments, name: &str) -> Option<Meaning> {
        let is_defined = self.modules[module].definitions.contains(name);
        is_defined.then(|| Meaning::Item(Definition { module: module.clone(), name: name.to_owned() }))
    }

    fn aliased(&mut self, module: &Segments, name: &str, prefer: Prefer) -> Option<Meaning> {
        let path = self.modules[module].aliases.get(name)?;
        Some(self.follow(module, path, prefer))
    }

    fn through_globs(&mut self, module: &Segments, name: &str, prefer: Prefer) -> Option<Meaning> {
        let globs = &self.modules[module].globs;
        globs.iter().find_map(|glob| match self.follow(module, glob, Prefer::Module) {
            Meaning::Module(source) => self.look_up(&source, name, prefer),
            Meaning::Item(_) | Meaning::Foreign => None,
        })
    }
}
