//! Tests backups and restores on three in-process nodes, and the integration with the real restic.

mod backups;
mod disk;
mod diverged;
mod labels;
mod lost_cluster;
mod process;
mod recovery_key;
mod repository;
mod restores;
mod rig;
mod schedules;
mod workers;
