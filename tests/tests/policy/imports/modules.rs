//! Parses the modules of a crate: the names that each one defines and imports, and the paths in its code.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Attribute, Ident, ImplItem, Item, ItemMod, UseTree, Visibility};

/// The segments of a path such as `super::plan::Step`.
pub(super) type Segments = Vec<String>;
/// The modules of a crate, keyed by path. The root's path is empty.
pub(super) type Modules = BTreeMap<Segments, Module>;

/// One module, without its tests. Items and `use` declarations inside a function count as the module's own.
#[derive(Default)]
pub(super) struct Module {
    pub(super) file: PathBuf,
    /// The file's top-level module: this one, unless this is an inline `mod name { … }`.
    pub(super) module_of_file: Segments,
    pub(super) definitions: BTreeSet<String>,
    /// The names that `use` brings into scope, public or not, and the paths that they refer to.
    pub(super) aliases: BTreeMap<String, Segments>,
    /// The paths before `::*`.
    pub(super) globs: Vec<Segments>,
    private_uses: Vec<Segments>,
    paths_in_code: BTreeSet<Segments>,
    variables: BTreeSet<String>,
}

impl Module {
    /// Returns the paths by which the module refers to items.
    pub(super) fn used_paths(&self) -> impl Iterator<Item = &Segments> {
        // A variable may have the same name as a glob-imported function.
        let is_variable = |path: &Segments| matches!(path.as_slice(), [name] if self.variables.contains(name));
        self.private_uses.iter().chain(self.paths_in_code.iter().filter(move |path| !is_variable(path)))
    }
}

/// Parses the crate whose root file is `root`. `read` returns the content of a file, if it exists.
pub(super) fn read_crate(root: &Path, read: &dyn Fn(&Path) -> Option<String>) -> Modules {
    let mut reader = Reader { read, modules: Modules::new(), path: Vec::new(), dir: root.with_file_name("") };
    reader.read_file(&[root.to_owned()]);
    reader.modules
}

struct Reader<'a> {
    read: &'a dyn Fn(&Path) -> Option<String>,
    modules: Modules,
    /// The module that is being read.
    path: Segments,
    /// The directory that contains the files of its submodules.
    dir: PathBuf,
}

impl Reader<'_> {
    fn module(&mut self) -> &mut Module {
        self.modules.get_mut(&self.path).unwrap()
    }

    /// Reads the current module from the first of these files that exists.
    fn read_file(&mut self, candidates: &[PathBuf]) {
        let found = candidates.iter().find_map(|file| Some((file, (self.read)(file)?)));
        let (file, text) = found.unwrap_or_else(|| panic!("none of {candidates:?} can be read"));
        let syntax = syn::parse_file(&text).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        let module = Module { file: file.clone(), module_of_file: self.path.clone(), ..Module::default() };
        self.modules.insert(self.path.clone(), module);
        self.visit_file(&syntax);
    }

    fn read_use(&mut self, tree: &UseTree, mut path: Segments, is_private: bool) {
        let (name, alias) = match tree {
            UseTree::Path(step) => {
                path.push(step.ident.to_string());
                return self.read_use(&step.tree, path, is_private);
            }
            UseTree::Group(group) => {
                return group.items.iter().for_each(|tree| self.read_use(tree, path.clone(), is_private));
            }
            UseTree::Glob(_) => return self.module().globs.push(path),
            UseTree::Name(leaf) => (&leaf.ident, None),
            UseTree::Rename(leaf) => (&leaf.ident, Some(leaf.rename.to_string())),
        };
        if name != "self" {
            path.push(name.to_string());
        }
        if is_private {
            self.module().private_uses.push(path.clone());
        }
        let alias = alias.unwrap_or_else(|| path.last().unwrap().clone());
        self.module().aliases.insert(alias, path);
    }

    /// Finds the paths in the body of a macro, which need not be valid Rust.
    fn read_tokens(&mut self, tokens: TokenStream) {
        let tokens: Vec<TokenTree> = tokens.into_iter().collect();
        let mut rest = tokens.as_slice();
        while let [first, after @ ..] = rest {
            rest = after;
            match first {
                TokenTree::Group(group) => self.read_tokens(group.stream()),
                TokenTree::Ident(start) => {
                    let mut path = vec![start.to_string()];
                    while let [TokenTree::Punct(left), TokenTree::Punct(right), TokenTree::Ident(next), after @ ..] =
                        rest
                        && (left.as_char(), right.as_char()) == (':', ':')
                    {
                        path.push(next.to_string());
                        rest = after;
                    }
                    self.module().paths_in_code.insert(path);
                }
                TokenTree::Punct(punct) => {
                    // An identifier after `.` is a field or method, not a path, unlike an identifier after `..`.
                    if punct.as_char() == '.' && matches!(rest, [TokenTree::Ident(_) | TokenTree::Punct(_), ..]) {
                        rest = &rest[1..];
                    }
                }
                TokenTree::Literal(_) => {}
            }
        }
    }
}

impl<'ast> Visit<'ast> for Reader<'_> {
    fn visit_item(&mut self, item: &'ast Item) {
        let (attributes, name) = attributes_and_name(item);
        if !is_for_tests(attributes) {
            self.module().definitions.extend(name.map(Ident::to_string));
            visit::visit_item(self, item);
        }
    }

    fn visit_impl_item(&mut self, item: &'ast ImplItem) {
        if !matches!(item, ImplItem::Fn(method) if is_for_tests(&method.attrs)) {
            visit::visit_impl_item(self, item);
        }
    }

    fn visit_item_mod(&mut self, child: &'ast ItemMod) {
        let (file, module_of_file) = (self.module().file.clone(), self.module().module_of_file.clone());
        self.path.push(child.ident.to_string());
        self.dir.push(child.ident.to_string());
        if child.content.is_some() {
            self.modules.insert(self.path.clone(), Module { file, module_of_file, ..Module::default() });
            visit::visit_item_mod(self, child);
        } else {
            self.read_file(&[self.dir.with_extension("rs"), self.dir.join("mod.rs")]);
        }
        self.dir.pop();
        self.path.pop();
    }

    fn visit_item_use(&mut self, item: &'ast syn::ItemUse) {
        self.read_use(&item.tree, Vec::new(), matches!(item.vis, Visibility::Inherited));
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        self.module().paths_in_code.insert(path.segments.iter().map(|segment| segment.ident.to_string()).collect());
        visit::visit_path(self, path);
    }

    fn visit_pat_ident(&mut self, pattern: &'ast syn::PatIdent) {
        self.module().variables.insert(pattern.ident.to_string());
        visit::visit_pat_ident(self, pattern);
    }

    fn visit_macro(&mut self, call: &'ast syn::Macro) {
        self.read_tokens(call.tokens.clone());
        visit::visit_macro(self, call);
    }

    /// Skips attributes, because names such as `doc` and `derive` are not items of the crate.
    fn visit_attribute(&mut self, _: &'ast Attribute) {}
}

/// Returns the attributes of an item, and the name that it defines. Modules are tracked separately.
fn attributes_and_name(item: &Item) -> (&[Attribute], Option<&Ident>) {
    match item {
        Item::Const(item) => (&item.attrs, Some(&item.ident)),
        Item::Enum(item) => (&item.attrs, Some(&item.ident)),
        Item::Fn(item) => (&item.attrs, Some(&item.sig.ident)),
        Item::Impl(item) => (&item.attrs, None),
        Item::Macro(item) => (&item.attrs, item.ident.as_ref()),
        Item::Mod(item) => (&item.attrs, None),
        Item::Static(item) => (&item.attrs, Some(&item.ident)),
        Item::Struct(item) => (&item.attrs, Some(&item.ident)),
        Item::Trait(item) => (&item.attrs, Some(&item.ident)),
        Item::Type(item) => (&item.attrs, Some(&item.ident)),
        Item::Union(item) => (&item.attrs, Some(&item.ident)),
        Item::Use(item) => (&item.attrs, None),
        _ => (&[], None),
    }
}

fn is_for_tests(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        attribute.path().is_ident("cfg") && attribute.parse_args::<Ident>().is_ok_and(|condition| condition == "test")
    })
}
