//! The flags of schedules and automatic updates. They share a heading and `--timezone`.

use super::set;
use crate::args::{Invalid, choices::choice, headings};
use clap::Args;
use common::service::ServiceSpec;
use common::service::image_updates::{AutoUpdate, Follow};
use common::service::schedule::{MissedRuns, Overlap, Schedule};
use common::time::cron::{Cron, TimeZone};

#[derive(Debug, Args)]
#[command(next_help_heading = headings::SCHEDULES)]
pub(crate) struct ScheduleFlags {
    /// Run the service as a job at these times, such as "0 3 * * *", @hourly or 03:00
    #[arg(long, value_name = "CRON")]
    pub(crate) schedule: Option<Cron>,
    /// What to do if the previous run is still running: skip the new run, queue it, or stop the
    /// previous one [default: skip]
    #[arg(long, value_name = "ACTION", value_parser = choice(Overlap::VALUES))]
    schedule_overlap: Option<Overlap>,
    /// What to do if runs were missed while the cluster was down: once (run one of them) or skip
    /// [default: once]
    #[arg(long, value_name = "ACTION", value_parser = choice(MissedRuns::VALUES))]
    schedule_missed: Option<MissedRuns>,
    /// Number of finished runs to keep, with their logs [default: 10]
    #[arg(long, value_name = "NUMBER")]
    schedule_keep: Option<u32>,
    /// Update to a newer image at these times, such as 04:00, and roll back if it fails; `off`
    /// turns this off
    #[arg(long, value_name = "CRON")]
    auto_update: Option<String>,
    /// Which updates --auto-update installs: tag (a new image under the same tag) or patch (newer
    /// patch versions too, such as 1.4.2 to 1.4.3) [default: tag]
    #[arg(long, value_name = "VERSIONS", value_parser = choice(Follow::VALUES))]
    auto_update_follow: Option<Follow>,
    /// Time zone of --schedule and --auto-update, such as Europe/Berlin [default: the leader's]
    #[arg(long, value_name = "ZONE")]
    timezone: Option<String>,
}

impl ScheduleFlags {
    pub(super) fn apply(&self, spec: &mut ServiceSpec) -> Result<(), Invalid> {
        self.apply_schedule(&mut spec.schedule)?;
        self.apply_auto_update(&mut spec.auto_update)?;
        self.apply_time_zone(spec)
    }

    fn apply_time_zone(&self, spec: &mut ServiceSpec) -> Result<(), Invalid> {
        let Some(name) = &self.timezone else {
            return Ok(());
        };

        let mut zones = spec.time_zones_mut().peekable();
        if zones.peek().is_none() {
            return Err(Invalid::Requires {
                given: "--timezone",
                required: "--schedule or --auto-update",
            });
        }
        for zone in zones {
            *zone = TimeZone::named(name);
        }
        Ok(())
    }

    fn apply_schedule(&self, schedule: &mut Option<Schedule>) -> Result<(), Invalid> {
        if let Some(cron) = &self.schedule {
            let schedule = schedule.get_or_insert_with(|| Schedule::new(cron.clone()));
            schedule.cron = cron.clone();
        }

        let has_options = self.schedule_overlap.is_some()
            || self.schedule_missed.is_some()
            || self.schedule_keep.is_some();
        if !has_options {
            return Ok(());
        }
        let Some(schedule) = schedule else {
            return Err(Invalid::NoSchedule);
        };

        set(&mut schedule.overlap, &self.schedule_overlap);
        set(&mut schedule.missed, &self.schedule_missed);
        set(&mut schedule.keep, &self.schedule_keep);
        Ok(())
    }

    fn apply_auto_update(&self, policy: &mut Option<AutoUpdate>) -> Result<(), Invalid> {
        match self.auto_update.as_deref() {
            None => {}
            Some("off") => *policy = None,
            Some(text) => {
                let at = text.parse().map_err(Invalid::AutoUpdate)?;
                match policy {
                    Some(policy) => policy.at = at,
                    None => {
                        *policy = Some(AutoUpdate {
                            at,
                            zone: TimeZone::default(),
                            follow: Follow::Tag,
                        })
                    }
                }
            }
        }

        match (policy, self.auto_update_follow) {
            (Some(policy), follow) => set(&mut policy.follow, &follow),
            (None, Some(_)) => {
                return Err(Invalid::Requires {
                    given: "--auto-update-follow",
                    required: "--auto-update",
                });
            }
            (None, None) => {}
        }
        Ok(())
    }
}
