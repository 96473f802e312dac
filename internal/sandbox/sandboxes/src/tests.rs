mod agent;
mod lifecycle;
mod rig;
