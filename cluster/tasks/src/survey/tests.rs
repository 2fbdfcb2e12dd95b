use std::os::unix::fs::symlink;

use super::*;

/// A home folder with files in it.
struct Machine {
    _scratch: tempfile::TempDir,
    home: PathBuf,
}

impl Machine {
    fn with(names: &[&str]) -> Self {
        let scratch = tempfile::tempdir().unwrap();
        let machine = Self {
            home: scratch.path().canonicalize().unwrap(),
            _scratch: scratch,
        };
        for name in names {
            machine.write(name, "");
        }
        machine
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.home.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, self.expand(text)).unwrap();
        self.set_mode(name, if name.contains("bin/") { 0o755 } else { 0o644 });
    }

    /// Puts more files into a folder than a scan looks at.
    fn fill(&self, folder: &str) {
        let first = format!("{folder}/0.png");
        self.write(&first, "");
        for number in 1..5_100 {
            let name = format!("{folder}/{number}.png");
            fs::hard_link(self.home.join(&first), self.home.join(name)).unwrap();
        }
    }

    fn set_mode(&self, name: &str, mode: u32) {
        fs::set_permissions(self.home.join(name), Permissions::from_mode(mode)).unwrap();
    }

    fn expand(&self, text: &str) -> String {
        text.replace('~', self.home.to_str().unwrap())
    }

    fn survey(&self, table: &str) -> TaskSurvey {
        let task = toml::from_str(&self.expand(table)).unwrap();
        TaskSurvey::with_home(
            &task,
            &self.home.join("lab/data"),
            &[self.home.join("keys")],
            Some(self.home.clone()),
        )
    }

    fn readable<'a>(&self, table: &str, names: &[&'a str]) -> Vec<&'a str> {
        let allowed = self.survey(table).allowed;
        let is_readable = |name: &&str| {
            let mut roots = allowed.read.iter().chain(&allowed.write);
            roots.any(|root| self.home.join(name).starts_with(root))
        };
        names.iter().copied().filter(is_readable).collect()
    }
}

#[test]
fn a_folder_that_was_not_looked_at_stays_closed() {
    let names = ["lab/run.sh", "lab/deep/ana.key"];
    let machine = Machine::with(&names);
    machine.fill("lab");
    let readable = machine.readable("command = ['/bin/sh', '~/lab/run.sh']", &names);
    assert_eq!(readable, names[..1]);
}

#[test]
fn a_large_project_does_not_close_its_environment() {
    let names = ["lab/venv/lib/python3.11/a.py", "lab/venv/notes/deep/er/a"];
    let machine = Machine::with(&[names[0], names[1], "lab/t.py", "lab/venv/bin/python"]);
    machine.fill("lab/images/train/cats");
    let table = "command = ['~/lab/venv/bin/python', '~/lab/t.py']";
    assert_eq!(machine.readable(table, &names), names[..1]);
}

#[test]
fn a_large_installation_keeps_its_libraries_open_and_its_secrets_closed() {
    let names = [
        "tool/etc/z/lib/deep/a.so",
        "tool/etc/z/deep/settings",
        "tool/etc/z/deep/pw",
        "tool/etc/z/var/lib/db/x",
    ];
    let machine = Machine::with(&names);
    machine.write("tool/bin/run", "");
    machine.fill("tool/etc");
    machine.set_mode(names[2], 0o600);
    machine.set_mode(names[3], 0o600);
    let readable = machine.readable("command = ['~/tool/bin/run']", &names);
    assert_eq!(readable, names[..2]);
}

#[test]
fn libraries_beyond_the_scan_are_open_only_if_the_task_names_them() {
    let names = ["tool/etc/z/cuda/lib/b/a.so", "tool/etc/z/db/lib/b/a"];
    let machine = Machine::with(&names);
    machine.write("tool/bin/run", "");
    for number in 0..10 {
        machine.fill(&format!("tool/etc/{number}"));
    }
    let table = "command = ['~/tool/bin/run']\nenv = { LD_LIBRARY_PATH = '~/tool/etc/z/cuda/lib' }";
    assert_eq!(machine.readable(table, &names), names[..1]);
}

#[test]
fn a_list_is_old_after_a_minute() {
    let mut survey = Machine::with(&[]).survey("command = ['/bin/sh']");
    assert!(!survey.is_old());
    survey.expires = survey.expires.map(|end| end - Duration::from_secs(60));
    assert!(survey.is_old());
}

#[test]
fn private_code_stays_closed() {
    for folder in ["lab/", ""] {
        let names = [
            "run.sh",
            "conf/__init__.py",
            "secrets.sh",
            "conf/local.py",
            "conf/__pycache__/local.pyc",
        ];
        let names = names.map(|name| format!("{folder}{name}"));
        let names = names.each_ref().map(String::as_str);
        let machine = Machine::with(&names);
        for name in &names[2..] {
            machine.set_mode(name, 0o600);
        }
        let table = format!("command = ['/bin/sh', '~/{folder}run.sh']");
        assert_eq!(machine.readable(&table, &names), names[..2]);
    }
}

#[test]
fn subfolders_are_watched_for_new_secrets_unless_the_table_opens_them() {
    let machine = Machine::with(&["lab/run.sh", "lab/conf/deep/a", "lab/out/a"]);
    let survey =
        machine.survey("command = ['/bin/sh', '~/lab/run.sh']\nallow-write = ['~/lab/out']");
    let is_watched = |name| survey.folders.0.contains_key(&machine.home.join(name));
    assert_eq!(["lab/conf/deep", "lab/out"].map(is_watched), [true, false]);
}

#[test]
fn secrets_beside_a_script_stay_closed() {
    let names = [
        "lab/run.sh",
        "lab/lib/util.sh",
        "lab/model.bin",
        "lab/.env",
        "lab/lib/.git/config",
        "lab/private",
        "lab/data/key",
        "lab/nodes/cluster.credential",
        "lab/nodes/voter/riftmesh.node",
        "other/a.sh",
    ];
    let machine = Machine::with(&names);
    machine.set_mode("lab/private", 0o600);
    let readable = machine.readable("command = ['/bin/sh', '~/lab/run.sh']", &names);
    assert_eq!(readable, names[..3]);
}

#[test]
fn of_a_home_folder_only_the_code_is_open() {
    let names = [
        "run.py",
        "util.py",
        "pack/__init__.py",
        "taxes.pdf",
        "letters/a.py",
        ".ssh/id",
    ];
    let readable = Machine::with(&names).readable("command = ['/bin/sh', '~/run.py']", &names);
    assert_eq!(readable, names[..3]);
}

#[test]
fn a_table_opens_all_but_keys_and_what_it_hides() {
    let names = [
        "lab/.env",
        ".ssh/known_hosts",
        ".ssh/id",
        ".config/riftmesh/logins.toml",
        "lab/data/key",
        "diary/a",
    ];
    let table = "command = ['/bin/sh']\nhide = ['~/diary']\n\
        allow-read = ['~', '~/.ssh/known_hosts', '~/lab/data/key']";
    assert_eq!(Machine::with(&names).readable(table, &names), names[..2]);
}

#[test]
fn a_shebang_leads_to_an_environment_its_base_and_its_editable_installs() {
    let names = [
        "base/bin/python",
        "base/lib/python3.11/os.py",
        "flat/a.py",
        "mapped/pack/a.py",
        "mapped/notes",
        "base/token",
    ];
    let machine = Machine::with(&names);
    machine.write("bin/tool", "#!/usr/bin/env -S ~/venv/bin/python -u\n");
    machine.write("venv/bin/pip", "");
    machine.write("venv/lib/python3.11/site-packages/a.pth", "~/flat\n");
    machine.write(
        "venv/lib/python3.11/site-packages/__editable___b_finder.py",
        "MAPPING: dict[str, str] = {'pack': '~/mapped/pack'}\n",
    );
    symlink(
        "../../base/bin/python",
        machine.home.join("venv/bin/python"),
    )
    .unwrap();
    let readable = machine.readable("command = ['~/bin/tool']", &names);
    assert_eq!(readable, names[..4]);
}

#[test]
fn only_code_counts_as_a_change_of_the_program() {
    let machine = Machine::with(&["lab/run.sh", "lab/lib/util.sh", "lab/log"]);
    let survey = machine.survey("command = ['/bin/sh', '~/lab/run.sh']\nwarm = true");
    machine.write("lab/log", "a line");
    assert!(!survey.has_code_changed());
    machine.write("lab/lib/util.sh", "echo new");
    assert!(survey.has_code_changed());
}

#[test]
fn the_modes_of_secrets_are_restored() {
    let machine = Machine::with(&["lab/data/key"]);
    machine.set_mode("lab/data", 0o700);
    machine.set_mode("lab/data/key", 0o600);
    let modes = machine.survey("command = ['/bin/sh']").secret_modes();
    machine.set_mode("lab/data/key", 0o666);
    assert_eq!(modes.restore().len(), 1);
    let restored = machine.home.join("lab/data/key").metadata().unwrap();
    assert_eq!(restored.mode() & 0o777, 0o600);
}

#[test]
fn the_files_of_a_key_folder_are_checked_only_if_others_may_enter_it() {
    let machine = Machine::with(&["keys/one", "keys/two"]);
    machine.set_mode("keys", 0o700);
    let survey = machine.survey("command = ['/bin/sh']");
    assert_eq!(survey.secrets, [machine.home.join("keys")]);
    machine.set_mode("keys", 0o750);
    let survey = machine.survey("command = ['/bin/sh']");
    assert!(survey.secrets.contains(&machine.home.join("keys/one")));
}
