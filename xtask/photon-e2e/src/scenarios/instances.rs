//! Virtual machines as their users have them.

pub(crate) mod api;
pub(crate) mod clones;
mod ec2;
mod fixture;
pub(crate) mod guest;
mod guide;
mod kills;
pub(crate) mod leaks;
mod lifecycle;
mod lost;
mod moves;
mod process_monitor;
mod refusals;
pub(crate) mod single_node;
mod testbed;

pub(super) use self::{
    clones::clones_answer_quickly_and_share_no_secret,
    ec2::boto3_and_awscli_run_instances,
    guide::guide_to_instances_works_as_it_is_typed,
    kills::{
        guests_go_on_while_their_process_is_killed, guests_go_on_while_their_process_is_killed_fifty_times,
    },
    lifecycle::instance_lives_from_image_to_deletion,
    lost::lost_machines_guests_run_elsewhere_and_never_twice,
    moves::guests_move_and_remember,
    refusals::what_cannot_be_is_refused_and_leaves_nothing,
};
use super::{Run, say};
