//! Reads Rust source code without its tests: the types that derive `Serialize`, and the string literals.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use syn::visit::{self, Visit};
use syn::{Attribute, Data, DataEnum, DataStruct, Generics, Ident, MetaList, UseTree};

use super::record::in_repository;

/// A struct or enum that derives `Serialize`.
pub struct Definition {
    pub file: PathBuf,
    pub name: String,
    pub attributes: Vec<Attribute>,
    pub generics: Generics,
    pub data: Data,
}

/// A module and all its submodules.
#[derive(Default)]
pub struct Source {
    pub definitions: Vec<Definition>,
    /// The string literals outside of macros and attributes.
    pub texts: BTreeSet<String>,
    /// The files that produce JSON without a derived type: with `json!({…})`, or with a manual `impl Serialize`.
    pub untyped: BTreeSet<PathBuf>,
    /// The full path of each name that a file imports.
    imports: BTreeMap<(PathBuf, String), Vec<String>>,
    /// The file that is being read.
    file: PathBuf,
}

impl Source {
    /// Reads a module. `root` is the path of its file, relative to the repository root.
    pub fn read(root: &str) -> Source {
        Source::default().and(root)
    }

    /// Also reads this module.
    pub fn and(mut self, root: &str) -> Source {
        self.read_file(root.into());
        self
    }

    /// Resolves a path such as `route::List`, as used in `file`. Returns `None` for a type of another crate.
    pub fn find(&self, path: &syn::Path, file: &Path) -> Option<&Definition> {
        let mut words: Vec<String> = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        if let [name] = words.as_slice() {
            if let Some(own) = self.definitions.iter().find(|own| own.file == file && own.name == *name) {
                return Some(own);
            }
            if let Some(imported) = self.imports.get(&(file.to_owned(), name.clone())) {
                words = imported.clone();
            }
        }
        let name = words.pop()?;
        let module = words.pop().filter(|module| !["self", "super", "crate"].contains(&module.as_str()));
        let mut found = self.definitions.iter().filter(|definition| {
            definition.name == name
                && module.as_ref().is_none_or(|module| definition.file.ends_with(format!("{module}.rs")))
        });
        let first = found.next();
        assert!(found.next().is_none(), "{}: several types are called {name}; write `module::{name}`", file.display());
        first
    }

    fn read_file(&mut self, file: PathBuf) {
        let text = std::fs::read_to_string(in_repository(file.to_str().unwrap()))
            .unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        let outer = std::mem::replace(&mut self.file, file);
        self.visit_file(&syn::parse_file(&text).unwrap());
        self.file = outer;
    }

    fn define(&mut self, name: &Ident, attributes: &[Attribute], generics: &Generics, data: Data) {
        let names_serialize =
            |list: &MetaList| list.tokens.to_string().split([' ', ',', ':']).any(|word| word.trim() == "Serialize");
        if lists(attributes, "derive").any(names_serialize) {
            let (file, attributes, generics) = (self.file.clone(), attributes.to_vec(), generics.clone());
            self.definitions.push(Definition { file, name: name.to_string(), attributes, generics, data });
        }
    }

    fn import(&mut self, mut path: Vec<String>, tree: &UseTree) {
        let (original, name) = match tree {
            UseTree::Name(leaf) => (&leaf.ident, &leaf.ident),
            UseTree::Rename(leaf) => (&leaf.ident, &leaf.rename),
            UseTree::Path(step) => {
                path.push(step.ident.to_string());
                return self.import(path, &step.tree);
            }
            UseTree::Group(group) => return group.items.iter().for_each(|tree| self.import(path.clone(), tree)),
            UseTree::Glob(_) => return,
        };
        path.push(original.to_string());
        self.imports.insert((self.file.clone(), name.to_string()), path);
    }
}

/// The attributes of the form `#[name(…)]`.
pub fn lists<'a>(attributes: &'a [Attribute], name: &'a str) -> impl Iterator<Item = &'a MetaList> {
    let lists = attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok());
    lists.filter(move |list| list.path.is_ident(name))
}

fn ends_in(path: &syn::Path, name: &str) -> bool {
    path.segments.last().is_some_and(|segment| segment.ident == name)
}

impl Visit<'_> for Source {
    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if lists(&module.attrs, "cfg").any(|condition| condition.tokens.to_string() == "test") {
            return;
        }
        if module.content.is_some() {
            return visit::visit_item_mod(self, module);
        }
        let is_root = self.file.ends_with("main.rs") || self.file.ends_with("lib.rs");
        let folder = if is_root { self.file.with_file_name("") } else { self.file.with_extension("") };
        self.read_file(folder.join(format!("{}.rs", module.ident)));
    }

    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        self.import(Vec::new(), &item.tree);
    }

    fn visit_item_struct(&mut self, item: &syn::ItemStruct) {
        let data = DataStruct { struct_token: item.struct_token, fields: item.fields.clone(), semi_token: None };
        self.define(&item.ident, &item.attrs, &item.generics, Data::Struct(data));
    }

    fn visit_item_enum(&mut self, item: &syn::ItemEnum) {
        let variants = item.variants.clone();
        let data = DataEnum { enum_token: item.enum_token, brace_token: item.brace_token, variants };
        self.define(&item.ident, &item.attrs, &item.generics, Data::Enum(data));
    }

    fn visit_item_impl(&mut self, item: &syn::ItemImpl) {
        if item.trait_.as_ref().is_some_and(|(path, _)| ends_in(path, "Serialize")) {
            self.untyped.insert(self.file.clone());
        }
        visit::visit_item_impl(self, item);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        if ends_in(&call.path, "json") && call.tokens.to_string().starts_with(['{', '[']) {
            self.untyped.insert(self.file.clone());
        }
    }

    fn visit_lit_str(&mut self, text: &syn::LitStr) {
        self.texts.insert(text.value());
    }

    // Skips attributes. Doc comments are attributes with a string literal, and must not end up in `texts`.
    fn visit_attribute(&mut self, _attribute: &Attribute) {}
}
