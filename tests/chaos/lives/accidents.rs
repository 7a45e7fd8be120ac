//! What happens to the boards. Each has a card, on which a power cut loses what isn't synced.

use super::file::{SOURCES, VOLUME};
use super::history::{Rows, Statement};
use super::ledger::{COMPOSE, Copies, directories_of};
use super::owner::Admission;
use super::steps::{Death, DiskFault, Which};
use super::view::{board_named, list};
use super::{Life, Played};
use crate::below;
use anyhow::ensure;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;
use tests::cluster::text;
use tests::hosts::{CARD_FILE, Clock, Daemon, Host, Signal, run};

pub(super) const CARD_MEBIBYTES: u32 = 2_048;
/// While the disk `data`, which has the bind mounts, is missing, it is in this folder of the card.
pub(super) const UNMOUNTED: &str = "unmounted";
const FILL_CARD: &str = "fallocate -l $(($(df -k --output=avail . | tail -1) - 8192))K filler
                         cat /dev/zero >>filler";
const WEAR_CARD_OUT: &str = "device=$(findmnt -nvo SOURCE /var/lib/docker | tail -n 1)
                             mount -o remount,errors=remount-ro /var/lib/docker
                             echo worn >/sys/fs/ext4/${device#/dev/}/trigger_fs_error";
const IMAGE_FILE: &str = "image.img";
const COMPOSE_CONTAINER: &str = "shop-db-1";
const OUTAGE: Duration = Duration::from_secs(5);
/// This is long enough for an automatic failover.
const FAILOVER_SECONDS: u64 = 30;
/// It takes longer to notice an engine that hangs.
const HANG_SECONDS: u64 = 70;
/// Within this time, the standbys of a cluster without faults are complete.
const CALM_SECONDS: u64 = 15;
/// Within this time, a database has reported its last row, or an agent a new container.
const REPORT_DELAY: Duration = Duration::from_secs(1);

impl<'a> Life<'a> {
    pub(super) fn compose_up(&mut self, board: usize) -> Played {
        let host = self.host_with_engine(board)?;
        ensure!(!self.bad_disks.contains_key(&board), "its disk is bad");
        self.manager()?;

        let is_idle = host.docker(&["ps", "-q"]).stdout.is_empty();
        let has_services = !self.query(&["service", "ls"]).is_empty();
        ensure!(
            is_idle && !has_services,
            "skep cannot keep Docker from starting a second writer"
        );

        eprintln!("docker compose up -d    # on rasp{board}");
        let script = format!(
            "docker rm -f {COMPOSE_CONTAINER}
             docker run -d --name {COMPOSE_CONTAINER} -e STACK={COMPOSE} \
             -e NODE=rasp{board} -e VOLUME={rows} \
             -l com.docker.compose.project=shop -l com.docker.compose.service=db \
             -v {rows}:/data -v {}:/journal db:1",
            self.ledger.journal,
            rows = self.file.rows
        );
        host.shell(&script).ok();
        sleep(REPORT_DELAY);
        Ok(())
    }

    pub(super) fn empty_volume(&mut self, board: usize) -> Played {
        self.manager()?;
        self.check_rows();
        ensure!(!self.bad_disks.contains_key(&board), "its disk is bad");

        // A database that creates files during `rm -r` would leave a part of itself behind.
        eprintln!("rm -r {}/*    # on rasp{board}", self.file.rows);
        let directories = directories_of(self.file.rows);
        let script =
            format!("mkdir trash; for it in {directories}; do mv $it/* trash || true; done");
        self.lab.host(board).on_card(&script).ok();
        sleep(REPORT_DELAY);

        self.ledger
            .history
            .note(self.file.rows, Statement::Exactly(Rows::new()));
        self.ledger.history.split_group();
        self.lab.host(board).on_card("rm -r trash; sync -f .").ok();
        self.excuse_what_is_gone(Copies::Lasting);
        Ok(())
    }

    /// The database crashes first, so that no running container has its volume.
    pub(super) fn prune(&mut self, board: usize) -> Played {
        let host = self.host_with_engine(board)?;
        self.manager()?;

        let volume = self.view.volume(VOLUME);
        let is_protected = volume.is_null() || list(volume, "Services").next().is_some();
        ensure!(is_protected, "no service has the volume");

        // Only newer engines need `--all` for named volumes, and older ones refuse it.
        eprintln!("docker system prune --volumes; docker volume prune --all    # on rasp{board}");
        host.shell(
            "docker ps -q -f label=skep.service.name | xargs -r docker kill || true
             docker system prune --volumes -f || true
             docker volume prune --all -f || docker volume prune -f",
        );

        self.check_rows();
        Ok(())
    }

    /// Unless a standby takes over automatically, the owner asks for that.
    pub(super) fn lose_primary(&mut self, death: Death) -> Played {
        self.calm_down();
        let primary = self.board(Which::Primary);
        let host = self.lab.host(primary);

        let hangs = matches!(death, Death::HungEngine) && self.random.below(2) == 0;
        match death {
            Death::InLongBlackout => self.black_out(&self.boards - &[primary].into()),
            Death::ReadOnlyDisk => self.break_disk(primary, DiskFault::ReadOnly)?,
            Death::Shutdown => self.shut_down(primary)?,
            Death::HungEngine if hangs => {
                eprintln!("# the engine of rasp{primary} hangs");
                host.freeze_engine();
            }
            Death::HungEngine => self.stop_engine(primary),
        }
        self.wait(if hangs {
            HANG_SECONDS
        } else {
            FAILOVER_SECONDS
        });

        self.refresh_view();
        let failover = format!("volume failover {}", self.file.rows);
        if self.view.primary(self.file.rows) == Some(primary)
            && self.type_command(&failover).is_ok()
        {
            self.wait(CALM_SECONDS);
        }

        if hangs && host.is_on() {
            host.thaw_engine();
        }
        Ok(())
    }

    /// A card leaves its board for that, so each board is off for a moment.
    pub(super) fn save_images(&mut self) {
        eprintln!("# the owner makes images of the cards of all running boards");
        for board in self.running_hosts().iter().map(|it| it.index()) {
            self.repair_disk(board);
            self.lab.host(board).on_card("sync -f .").ok();
            self.power_off(board);
            self.save_image(board);
            self.power_on(board);
        }
        self.wait_for_view();
    }

    /// The image has the tasks of its time, and nothing tells it that its data is old.
    pub(super) fn start_old_image(&mut self, board: usize) -> Played {
        let image = self.folder(board).join(IMAGE_FILE);
        ensure!(image.exists(), "its card has no image");
        self.destroy_card(board)?;

        eprintln!("# rasp{board} starts from the old image");
        self.lab.host(board).insert_card_image(&image);
        self.note_replaced_files(board);
        SOURCES
            .iter()
            .for_each(|it| self.ledger.history.abandon(it, board));

        self.power_on(board);
        Ok(())
    }

    pub(super) fn start_new_card(&mut self, board: usize) -> Played {
        self.destroy_card(board)?;

        eprintln!("# rasp{board} gets a new card");
        self.set_up_card(board);

        self.outsiders.entry(board).or_insert(Admission::Rejoin);
        self.wait_for_view();
        self.admit_outsiders();
        Ok(())
    }

    /// Boots an empty card. All programs on it use the board's clock, except for Docker and its
    /// containers.
    pub(super) fn set_up_card(&mut self, board: usize) {
        let clock = Clock::build(&self.folder(board));
        let host = self.lab.host(board);
        let has_daemon = self.clocks.contains_key(&board);
        self.power_on(board);

        host.load_image(&self.image);
        host.write_file(
            "/etc/ld.so.preload",
            clock.library.as_os_str().as_encoded_bytes(),
        );
        host.on_card("sync -f .").ok();
        self.clocks.insert(board, clock);

        if has_daemon {
            host.kill_daemon(Signal::SIGTERM);
        }
        host.start_daemon(Daemon::Full);
    }

    pub(super) fn break_disk(&mut self, board: usize, fault: DiskFault) -> Played {
        let host = self.lab.host(board);
        ensure!(host.is_on(), "the board is off");
        ensure!(!self.bad_disks.contains_key(&board), "its disk is bad");

        eprintln!("# the disk of rasp{board} is bad: {fault:?}");
        match fault {
            DiskFault::Full => {
                let error = host.on_card(FILL_CARD).refused();
                assert!(error.contains("No space left"), "{error}");
            }
            DiskFault::ReadOnly => drop(host.shell(WEAR_CARD_OUT).ok()),
            DiskFault::Missing => {
                self.power_off(board);
                host.on_card(&format!("mkdir {UNMOUNTED}; mv data {UNMOUNTED}"))
                    .ok();
                self.power_on(board);
            }
        }
        self.bad_disks.insert(board, fault);
        Ok(())
    }

    pub(super) fn unplug(&self, board: usize) {
        eprintln!("# rasp{board} is unplugged");
        self.power_off(board);
    }

    pub(super) fn shut_down(&self, board: usize) -> Played {
        self.host_with_engine(board)?;

        eprintln!("# rasp{board} is shut down");
        self.lab.shut_down(board);
        Ok(())
    }

    pub(super) fn toggle_cable(&mut self, board: usize) {
        if self.pulled_cables.remove(&board) {
            eprintln!("# the cable of rasp{board} is plugged in");
            self.lab.heal(board);
        } else if self.lab.host(board).is_on() {
            eprintln!("# the cable of rasp{board} is pulled");
            self.pulled_cables.insert(board);
            self.lab.cut(board);
        }
    }

    /// A board has no battery for its clock.
    pub(super) fn black_out(&mut self, survivors: impl IntoIterator<Item = usize>) {
        eprintln!("# a blackout");
        self.boards.iter().for_each(|it| self.power_off(*it));
        sleep(OUTAGE);

        for board in survivors {
            eprintln!("# rasp{board} boots");
            if self.random.below(3) == 0 {
                self.set_clock(board, -1);
            }
            self.power_on(board);
        }
    }

    pub(super) fn disturb(&mut self, board: usize) -> Played {
        let host = self.host_with_engine(board)?;
        ensure!(!self.bad_disks.contains_key(&board), "its disk is bad");

        match self.random.below(6) {
            0 => {
                eprintln!("# the daemon of rasp{board} is killed, and starts again");
                host.kill_daemon(Signal::SIGKILL);
                host.start_daemon(Daemon::Full);
            }
            1 => {
                eprintln!("# the engine of rasp{board} restarts");
                host.kill_engine(Signal::SIGTERM);
                host.start_engine();
            }
            2 => self.stop_engine(board),
            3 | 4 => {
                let days = [-3, -1, 1, 3][below(&mut self.random, 4)];
                self.set_clock(board, days);
            }
            _ => {
                eprintln!("# the switch drops the packets of rasp{board} for {OUTAGE:?}");
                self.lab.pause_link(board, OUTAGE);
            }
        }
        Ok(())
    }

    pub(super) fn heal(&mut self) {
        eprintln!("# all is plugged in and repaired, and Docker Compose is down");
        for board in std::mem::take(&mut self.pulled_cables) {
            self.lab.heal(board);
        }

        for board in self.boards.clone() {
            self.clocks[&board].set_days_ahead(0);
            self.repair_disk(board);
            self.power_on(board);

            let host = self.lab.host(board);
            if self.stopped_engines.remove(&board) {
                host.start_engine();
            }
            host.docker(&["rm", "-f", COMPOSE_CONTAINER]);
        }
    }

    pub(super) fn calm_down(&mut self) {
        self.heal();
        self.wait(CALM_SECONDS);
        self.wait_for_view();
    }

    fn stop_engine(&mut self, board: usize) {
        eprintln!("# the engine of rasp{board} is stopped");
        self.lab.host(board).kill_engine(Signal::SIGTERM);
        self.stopped_engines.insert(board);
    }

    fn set_clock(&self, board: usize, days: i64) {
        eprintln!("# the clock of rasp{board} is wrong by {days} days");
        self.clocks[&board].set_days_ahead(days);
    }

    fn repair_disk(&mut self, board: usize) {
        match self.bad_disks.remove(&board) {
            Some(DiskFault::Full) => drop(self.lab.host(board).on_card("rm filler").ok()),
            Some(DiskFault::ReadOnly) => self.power_off(board),
            Some(DiskFault::Missing) => self.mount_disk(board),
            None => {}
        }
    }

    /// The disk hides what was written to its mount point meanwhile, which counts as destroyed.
    fn mount_disk(&mut self, board: usize) {
        self.refresh_view();
        self.power_off(board);

        let script = format!("ls -A data; rm -r data; mv {UNMOUNTED}/data .; rmdir {UNMOUNTED}");
        let hidden = self.lab.host(board).on_card(&script).lines();
        if hidden.iter().any(|it| it == "rows") {
            eprintln!("# the disk of rasp{board} hides {hidden:?}");
            self.note_replaced_files(board);
            self.excuse_what_is_gone(Copies::Lasting);
        }
    }

    /// After an accident that has replaced its files, a primary may start with what it has now.
    fn note_replaced_files(&mut self, board: usize) {
        for volume in SOURCES {
            if self.view.primary(volume) == Some(board)
                && let Some(rows) = self.rows_on(board, volume)
            {
                self.ledger.history.note(volume, Statement::Exactly(rows));
            }
        }
        self.ledger.history.split_group();
        self.ledger.history.expect_old_data();
    }

    fn destroy_card(&mut self, board: usize) -> Played {
        self.manager()?;
        ensure!(
            self.has_quorum_without(board),
            "the other managers have no quorum"
        );
        self.check_rows();

        self.unplug(board);
        self.bad_disks.remove(&board);
        self.lab.host(board).insert_new_card(CARD_MEBIBYTES);

        // Without the live data, skep may not let even an ancestor go.
        let was_primary = self.view.primary(self.file.rows) == Some(board);
        self.excuse_what_is_gone(if was_primary {
            Copies::All
        } else {
            Copies::Lasting
        });
        sleep(OUTAGE);
        Ok(())
    }

    fn has_quorum_without(&self, board: usize) -> bool {
        let nodes = self.view.nodes.iter();
        let managers = nodes.filter(|it| it["ManagerStatus"] != "");
        let others = managers
            .clone()
            .filter(|it| matches!(text(it, "ManagerStatus"), "Leader" | "Reachable"))
            .filter_map(|it| board_named(text(it, "Hostname")))
            .filter(|it| *it != board && self.lab.host(*it).is_on())
            .filter(|it| !self.pulled_cables.contains(it));
        2 * others.count() > managers.count()
    }

    fn power_off(&self, board: usize) {
        if self.lab.host(board).is_on() {
            self.lab.power_off(board);
        }
    }

    /// A host always boots with its cable plugged in, and with a disk that it can write to.
    pub(super) fn power_on(&mut self, board: usize) {
        if self.lab.host(board).is_on() {
            return;
        }

        if self.bad_disks.get(&board) != Some(&DiskFault::Missing) {
            self.repair_disk(board);
        }
        self.pulled_cables.remove(&board);
        self.stopped_engines.remove(&board);
        self.lab.power_on(board);
    }

    fn host_with_engine(&self, board: usize) -> anyhow::Result<&'a Host> {
        let host = self.lab.host(board);
        ensure!(host.is_on(), "the board is off");
        ensure!(
            !self.stopped_engines.contains(&board),
            "its engine is stopped"
        );
        Ok(host)
    }

    fn save_image(&self, board: usize) {
        let path = |it| self.folder(board).join(it).display().to_string();
        let [from, to] = [CARD_FILE, IMAGE_FILE].map(path);
        run(&["cp", "--sparse=always", &from, &to]).ok();
    }

    fn folder(&self, board: usize) -> PathBuf {
        self.lab.folder().join(self.lab.host(board).name())
    }
}
