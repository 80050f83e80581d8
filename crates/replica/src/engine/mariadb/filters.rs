//! Finds the settings with which a copy lacks rows although it has their GTIDs, so that no comparison
//! would show it. Pure.

/// `SHOW SLAVE STATUS` has filters too, but is empty until the server follows.
pub(super) const STATE: &str = "SELECT @@replicate_do_db, @@replicate_ignore_db, @@replicate_do_table, \
    @@replicate_ignore_table, @@replicate_wild_do_table, @@replicate_wild_ignore_table, \
    @@slave_skip_errors, @@slave_exec_mode";
/// How the names begin: of those that leave rows out of the log, and of those that skip rows in it.
pub(super) const OF_LOG: [&str; 2] = ["binlog_do_db", "binlog_ignore_db"];
pub(super) const OF_REPLAY: [&str; 6] = [
    "replicate_do_",
    "replicate_ignore_",
    "replicate_wild_",
    "replicate_rewrite_",
    "slave_skip_errors",
    "slave_exec_mode",
];

/// The first of these that is in force, as `NAME=VALUE`.
pub(super) fn find(state: &str, names: &[&str]) -> Option<String> {
    state.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        let name = name.trim().trim_start_matches('@').to_lowercase();
        let value = value.trim();
        let is_set = !["", "NULL", "OFF", "STRICT"].contains(&value);
        (is_set && names.iter().any(|start| name.starts_with(start)))
            .then(|| format!("{name}={value}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_filter_with_a_value_is_found() {
        let usual = "Binlog_Do_DB: \n  @@slave_exec_mode: STRICT\n@@slave_skip_errors: OFF\nSkip_Counter: 0";
        for (line, of_log, of_replay) in [
            ("", None, None),
            ("Binlog_Ignore_DB: shop", Some("binlog_ignore_db=shop"), None),
            (" Replicate_Do_Domain_Ids: 1", None, Some("replicate_do_domain_ids=1")),
            ("@@slave_skip_errors: 1062", None, Some("slave_skip_errors=1062")),
        ] {
            let state = format!("{usual}\n{line}");
            assert_eq!(find(&state, &OF_LOG).as_deref(), of_log);
            assert_eq!(find(&state, &OF_REPLAY).as_deref(), of_replay);
        }
    }
}
