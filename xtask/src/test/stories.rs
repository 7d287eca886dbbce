//! The stories with real processes, in `tests/stories`: their groups, and those of the short run.

use std::process::Command;

use self::Group::{Accounts, Backups, Failures, Files, Libraries, Moves, Operations};
use super::runner::{Runner, Stop};
use super::tools;
use crate::{Failure, workspace};

/// Selects the stories. `--workspace` makes cargo choose the same features as for the unit tests.
/// With `--package holdfast-tests`, it would compile most dependencies again with other features.
pub(super) const STORIES: [&str; 3] = ["--workspace", "--test", "stories"];

/// The stories that are one step of `all`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Group {
    Accounts,
    Failures,
    Operations,
    Backups,
    Files,
    Moves,
    Libraries,
}

/// Each module of `tests/stories`, its group, and its stories in the short run. Those should take
/// the area's ordinary path, and need no tool that `tools` lacks for `e2e-short`.
#[rustfmt::skip]
pub(super) const AREAS: &[(&str, Group, &[&str])] = &[
    ("access", Accounts, &["an_operator_introduces_roles_without_an_outage"]),
    ("backup", Backups, &[
        "a_backup_becomes_a_new_cluster_with_the_same_state",
        "sessions::a_replacement_ends_sessions_and_takes_no_rehash_for_a_new_password",
        "moments::a_moment_between_two_changes_is_restored",
        "stops::going_back_keeps_all_that_was_acknowledged_until_the_stop",
    ]),
    ("bad_input", Accounts, &["errors_for_malformed_requests_name_every_wrong_field"]),
    ("bench", Operations, &["a_load_without_errors_is_reported_correctly"]),
    ("certificates", Operations, &["the_status_shows_certificates_that_expire_or_cannot_be_used"]),
    ("clients", Libraries, &[
        "the_examples_reach_a_cluster_with_certificates",
        "login_service::the_login_service_lets_in_owners_and_nobody_else",
    ]),
    ("clocks", Failures, &["clocks_that_leap_together_destroy_nothing"]),
    ("command_line", Accounts, &["the_life_of_an_account_in_commands"]),
    ("console", Operations, &["a_browser_shows_the_page"]),
    ("credentials", Accounts, &["credentials_are_managed_on_the_command_line"]),
    ("demo", Operations, &["a_demo_works_as_printed_and_leaves_nothing_behind"]),
    ("destinations", Files, &["postgres::a_table_that_has_lost_its_last_changes_gets_them_again"]),
    ("disk_full", Failures, &["a_nearly_full_disk_refuses_creates_until_space_is_freed"]),
    ("disputes", Failures, &["a_returning_voter_judges_against_a_damaged_follower"]),
    ("erasure", Accounts, &["no_file_has_a_text_of_an_erased_person"]),
    ("exactly_once", Failures, &["a_retry_storm_across_a_leader_kill_has_one_effect"]),
    ("failures", Failures, &["a_log_damaged_below_the_synced_mark_stops_only_that_node"]),
    ("freeze", Failures, &["a_frozen_leader_is_replaced_and_serves_no_stale_reads"]),
    ("identifier_life", Accounts, &["support_moves_and_releases_identifiers"]),
    ("identifiers", Accounts, &["the_error_for_a_taken_identifier_names_it"]),
    ("identity", Failures, &["a_wiped_node_cannot_rejoin_with_its_old_id"]),
    ("import", Files, &["services::users_of_four_services_are_found_by_email"]),
    ("items", Accounts, &["the_recipes_do_what_their_page_says"]),
    ("kill_restart", Failures, &["all_nodes_die_at_once_under_load"]),
    ("kubernetes", Operations, &["the_chart_passes_lint_and_refuses_mistakes"]),
    ("load", Files, &["like_an_import::a_load_gives_the_accounts_and_rejects_of_an_import"]),
    ("machine", Operations, &["every_line_of_a_json_log_is_json"]),
    ("many", Accounts, &["a_support_desk_finds_and_patches_many_accounts"]),
    ("memory", Failures, &["stalled_heads"]),
    ("monitoring", Operations, &["the_log_level_changes_while_the_node_runs"]),
    ("moving", Moves, &[
        "the_rehearsal_of_the_page_works",
        "busy_site::django_switches_returns_and_finishes_under_wrong_passwords",
        "unqueued::a_generated_id_must_be_one_that_triggers_see",
    ]),
    ("openapi", Libraries, &["real_answers_fit_the_description_of_the_api"]),
    ("overload", Failures, &["goodput_and_memory_hold_at_twice_the_saturating_load"]),
    ("package", Operations, &["the_configuration_in_the_package_is_valid_once_it_is_filled_in"]),
    ("parquet", Files, &["an_import_reads_an_exported_csv_file"]),
    ("pipes", Files, &["standard_input_is_imported_under_any_name"]),
    ("privacy_commands", Accounts, &["a_person_consents_gets_her_data_and_is_erased_with_a_receipt"]),
    ("python", Libraries, &["a_python_client_generated_from_the_protos_works"]),
    ("rebuild", Failures, &["a_node_with_damaged_data_is_rebuilt_under_load"]),
    ("recover", Backups, &["the_last_node_becomes_a_new_cluster"]),
    ("reflection", Libraries, &["an_account_is_created_found_and_updated_through_reflection_alone"]),
    ("regions", Failures, &["a_replica_gets_its_state_from_a_near_one_and_never_a_vote"]),
    ("released", Operations, &[
        "a_backup_of_a_release_and_its_log_become_a_cluster_with_the_same_state",
        "the_command_line_accepts_everything_that_releases_accepted",
        "configurations_of_a_release_are_valid",
        "generations::a_plan_of_a_release_restores_across_its_generations",
    ]),
    ("replace", Failures, &["a_wiped_machine_is_replaced_through_a_snapshot_under_load"]),
    ("search", Accounts, &["accounts_are_found_once_their_index_is_complete"]),
    ("stalled_disk", Failures, &["a_hanging_sync_stops_neither_heartbeats_nor_applies_nor_cached_reads"]),
    ("support", Accounts, &["two_accounts_are_merged_and_separated"]),
    ("tls", Operations, &["a_cluster_with_certificates_refuses_clients_without_one"]),
    ("tokens", Accounts, &["a_read_with_a_writes_token_sees_the_write_on_every_node"]),
    ("transfer", Failures, &["a_leader_hands_over_before_a_graceful_stop"]),
    ("undo", Backups, &["the_commands_of_the_page_repair_a_job"]),
    ("uniqueness", Accounts, &["sixty_four_clients_race_for_one_email"]),
    ("upgrade", Operations, &[]),
    ("watch", Files, &["log_rotation_loses_no_change"]),
    ("wrong_cluster", Operations, &["a_command_for_another_cluster_is_refused_on_both_ports"]),
];

/// The module whose only story needs the previous release. The step `upgrade` runs it.
#[cfg(test)]
const WITHOUT_SHORT_STORY: &str = "upgrade";

pub(super) fn all(runner: &mut Runner) -> Result<(), Stop> {
    Ok(runner.run(
        nextest("run")?
            .arg("--no-fail-fast")
            .args(runner.for_nextest.clone()),
    )?)
}

fn filter_of(group: Group) -> String {
    let areas = AREAS.iter().filter(|(_, of, _)| *of == group);
    let modules: Vec<&str> = areas.map(|(module, ..)| *module).collect();
    format!("test(/^({})::/)", modules.join("|"))
}

pub(super) fn of(group: Group, runner: &mut Runner) -> Result<(), Stop> {
    run(runner, &filter_of(group))
}

/// The stories of moves, with this version of PostgreSQL.
pub(super) fn moves(version: u32, runner: &mut Runner) -> Result<(), Stop> {
    let mut command = nextest("run")?;
    command.env("PATH", workspace::path_with(&tools::postgres(version)?)?);
    Ok(runner.run_part(command.arg("--no-fail-fast"), &filter_of(Moves))?)
}

pub(super) fn short(runner: &mut Runner) -> Result<(), Stop> {
    let chosen: Vec<String> = AREAS
        .iter()
        .flat_map(|(module, _, stories)| stories.iter().map(move |story| format!("{module}::{story}")))
        .collect();
    // A filter does not mind a story that was renamed, or is ignored.
    let mut list = nextest("list")?;
    list.args(["--message-format", "oneline"])
        .stderr(std::io::stderr());
    let listed = workspace::output_of("`cargo nextest list`", list.output())?;
    let exists = |story: &str| listed.split_whitespace().any(|name| name == story);
    if let Some(story) = chosen.iter().find(|story| !exists(story)) {
        return Err(format!("there is no story {story}; choose another one in {}", file!()).into());
    }
    run(runner, &format!("test(/^({})$/)", chosen.join("|")))
}

fn run(runner: &mut Runner, filter: &str) -> Result<(), Stop> {
    Ok(runner.run_part(nextest("run")?.arg("--no-fail-fast"), filter)?)
}

fn nextest(action: &str) -> Result<Command, Failure> {
    let mut command = workspace::cargo();
    command.args(["nextest", action]).args(STORIES);
    command.env("HOLDFAST_BIN", workspace::build_holdfast()?);
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_story_is_in_one_group() {
        let main = workspace::read("tests/stories/main.rs").unwrap();
        let mut modules: Vec<&str> = Vec::new();
        for line in main
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with("//") && !line.starts_with("#!["))
        {
            let module = line.strip_prefix("mod ").and_then(|rest| rest.strip_suffix(';'));
            modules.push(module.unwrap_or_else(|| panic!("a story outside a module has no group: {line}")));
        }
        for module in &modules {
            let has_group = AREAS.iter().any(|(area, ..)| area == module);
            assert!(
                has_group,
                "give the module {module} a line in AREAS, in {}",
                file!()
            );
        }
        modules.sort_unstable();
        assert_eq!(
            AREAS.iter().map(|(module, ..)| *module).collect::<Vec<_>>(),
            modules
        );
    }

    #[test]
    fn the_short_run_has_a_story_of_each_area() {
        for (module, _, stories) in AREAS {
            assert_eq!(
                stories.is_empty(),
                *module == WITHOUT_SHORT_STORY,
                "name a story of {module} for the short run"
            );
        }
    }

    /// The step `unit` leaves this package out, and other steps run only its program `stories`.
    #[test]
    fn the_package_of_the_stories_has_no_other_test() {
        for file in workspace::files("tests/*.rs").unwrap() {
            let text = workspace::read(&file).unwrap();
            let has_test = text.contains("#[test]") || text.contains("#[tokio::test");
            assert!(
                !has_test || file.starts_with("tests/stories/"),
                "no step runs the tests in {file}"
            );
        }
    }
}
