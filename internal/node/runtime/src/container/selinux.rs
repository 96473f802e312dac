//! Requests SELinux relabeling for the files that the node mounts into a container. Does no I/O.
//!
//! Under SELinux, a container cannot read anything below `/var/lib` or `/run`, so it would lack its `resolv.conf`,
//! secrets and project files. Docker only relabels bind mounts that are listed in `HostConfig.Binds` (the `-v` syntax).

use crate::engine::{FileSystems, MountSource, NewMount};

/// Converts the bind mounts of `managed_files` to the `-v` syntax with `z`, the shared label, because replicas share
/// files. Other host paths are not relabeled, since that could lock out the host's own processes.
pub(crate) fn label(file_systems: &mut FileSystems, managed_files: &[String]) {
    let short_form = |mount: &NewMount| {
        let NewMount { source: MountSource::Bind { path, .. }, target, read_only } = mount else { return None };
        let access = if *read_only == Some(true) { "ro" } else { "rw" };
        let can_relabel = managed_files.contains(path) && !path.contains(':') && !target.contains(':');
        can_relabel.then(|| format!("{path}:{target}:{access},z"))
    };
    let mut binds = Vec::new();
    if let Some(mounts) = &mut file_systems.mounts {
        binds.extend(mounts.iter().filter_map(short_form));
        mounts.retain(|mount| short_form(mount).is_none());
    }
    file_systems.binds.get_or_insert_default().extend(binds);
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::files::layout::bind;

    #[test]
    fn the_nodes_own_files_are_relabeled_and_host_paths_are_not() {
        let host_path = bind(Path::new("/srv"), "/srv", false);
        let mounts = vec![bind(Path::new("/run/jaco/s"), "/run/secrets", true), host_path.clone()];
        let mut file_systems = FileSystems { mounts: Some(mounts), ..Default::default() };
        label(&mut file_systems, &["/run/jaco/s".to_owned()]);
        assert_eq!(
            (file_systems.binds.unwrap(), file_systems.mounts.unwrap()),
            (vec!["/run/jaco/s:/run/secrets:ro,z".to_owned()], vec![host_path])
        );
    }
}
