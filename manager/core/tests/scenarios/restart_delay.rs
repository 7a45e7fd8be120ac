//! The delay before a restart, if the user has set none.

use crate::world::play;

/// Returns the delay in seconds after each crash. The task runs for the given time before it.
fn delays(lifetimes: &[&str]) -> Vec<u64> {
    let mut scenario = "node a\nservice web replicas=1 delay=default\nsettle".to_owned();
    let mut delays = Vec::new();

    for lifetime in lifetimes {
        scenario += &format!("\nadvance {lifetime}\nweb.1 failed\nplan");
        let output = play(&scenario);

        let last_plan = output.rsplit("--\n").next().unwrap_or_default();
        let millis = last_plan.lines().find_map(|line| {
            let number = line.strip_prefix("next plan in ")?.strip_suffix(" ms")?;
            number.parse::<u64>().ok()
        });
        let seconds = millis.map_or(0, |it| it.div_ceil(1_000));
        assert_eq!(
            last_plan.contains("web.1 on a new"),
            seconds == 0,
            "{output}"
        );

        delays.push(seconds);
        scenario += &format!("\nadvance {seconds}s\nsettle");
    }
    delays
}

#[test]
fn the_first_restart_is_immediate_and_further_ones_back_off() {
    assert_eq!(delays(&["1s"; 3]), [0, 1, 2]);
}

#[test]
fn a_task_that_has_run_for_long_restarts_at_once_again() {
    assert_eq!(delays(&["1s", "1s", "61s", "1s"]), [0, 1, 0, 1]);
}
