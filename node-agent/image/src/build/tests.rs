//! Tests of whole builds.

use super::*;
use crate::capabilities::FileCapabilities;
use crate::layer::FileAttributes;
use crate::{Archive, ImageSettings};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

/// A folder to build from, with a place for its results.
struct Bench {
    directory: tempfile::TempDir,
}

impl Bench {
    /// Creates a folder with these files. Names that begin with `bin/` are executable.
    fn new(files: &[(&str, &str)]) -> Self {
        let bench = Self {
            directory: tempfile::tempdir().unwrap(),
        };
        for (name, content) in files {
            let path = bench.folder().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(&path, content).unwrap();
            let mode = if name.starts_with("bin/") { 0o755 } else { 0o644 };
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        }
        bench
    }

    fn folder(&self) -> PathBuf {
        self.directory.path().join("shop")
    }

    fn output(&self) -> PathBuf {
        self.directory.path().join("shop.tar")
    }

    fn request(&self) -> BuildRequest {
        BuildRequest {
            context: self.folder(),
            cache: self.directory.path().join("cache"),
            ..BuildRequest::default()
        }
    }

    fn build_with(&self, request: BuildRequest, archives: &BTreeMap<String, PathBuf>) -> Result<BuiltImage, String> {
        let build = Build::read(request).map_err(|error| error.to_string())?;
        let built = build.run(archives, &self.output(), &mut |_| {});
        built.map_err(|error| error.to_string())
    }

    fn build(&self) -> Result<BuiltImage, String> {
        self.build_with(self.request(), &BTreeMap::new())
    }

    /// Unpacks the last image. Returns its settings and root.
    fn unpacked(&self) -> (ImageSettings, PathBuf) {
        let archive = Archive::open(&self.output()).unwrap();
        let image = archive.images().unwrap().remove(0);
        let root = tempfile::tempdir_in(self.directory.path()).unwrap().keep();
        archive.unpack(&image, &root).unwrap();
        (image.settings, root)
    }
}

#[test]
fn a_containerfile_makes_an_image() {
    let text = "ARG PORT=80\n\
        FROM scratch\n\
        ARG PORT\n\
        ENV PORT=$PORT MODE=fast\n\
        WORKDIR /srv\n\
        COPY bin/serve /bin/\n\
        COPY --chmod=600 *.txt pages/ ./\n\
        USER 1000\n\
        EXPOSE $PORT 53/udp\n\
        ENTRYPOINT [\"serve\"]\n\
        CMD [\"--port\", \"80\"]\n";
    let files = [
        ("Containerfile", text),
        ("bin/serve", "program"),
        ("a.txt", "a"),
        ("pages/index.html", "index"),
        ("secret", "s"),
    ];
    let bench = Bench::new(&files);
    let built = bench.build().unwrap();
    assert_eq!(built.name, format!("docker.io/library/shop:{}", &built.id[..12]));
    let first = std::fs::read(bench.output()).unwrap();
    // Another copy of the same files has other times.
    let again = Bench::new(&files);
    again.build().unwrap();
    assert!(
        first == std::fs::read(again.output()).unwrap(),
        "the same files give other bytes"
    );

    let (settings, root) = bench.unpacked();
    assert_eq!(settings.entrypoint.unwrap(), ["serve"]);
    assert_eq!(settings.cmd.unwrap(), ["--port", "80"]);
    assert_eq!(settings.user.unwrap(), "1000");
    assert_eq!(settings.working_dir.unwrap(), "/srv");
    assert!(settings.env.unwrap().contains(&"PORT=80".to_owned()));
    let content = |path: &str| std::fs::read_to_string(root.join(path)).unwrap();
    assert_eq!(
        content("bin/serve") + &content("srv/a.txt") + &content("srv/index.html"),
        "programaindex"
    );
    let mode = |path: &str| root.join(path).metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!((mode("bin/serve"), mode("srv/a.txt")), (0o755, 0o600));
    assert!(!root.join("srv/secret").exists());
}

#[test]
fn errors_name_the_line() {
    for (text, expected) in [
        ("FROM scratch\n\nCOPY none /\n", "Dockerfile:3: none does not exist in "),
        ("COPY a /\n", "Dockerfile:1: the first instruction must be FROM"),
        ("FROM scratch\nCOPPY a /\n", "Dockerfile:2: unknown instruction COPPY"),
        (
            "FROM scratch\nUSER redis\n",
            "Dockerfile:2: \"redis\" is not in /etc/passwd",
        ),
        (
            "FROM scratch\nCOPY a b /c\n",
            "Dockerfile:2: 2 files cannot be copied to one; end the target with a slash: /c/",
        ),
        (
            "FROM none.tar\n",
            "Dockerfile:1: none.tar is neither a stage, nor an archive",
        ),
        ("# nothing\n", "Dockerfile has no FROM"),
    ] {
        let error = Bench::new(&[("Dockerfile", text), ("a", ""), ("b", "")])
            .build()
            .unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn stages_and_archives_are_bases() {
    let base = Bench::new(&[
        (
            "Containerfile",
            "FROM scratch\nCOPY a /etc/a\nENV A=1\nCMD [\"base\"]\nENTRYPOINT [\"/base\"]\n",
        ),
        ("a", "from base"),
    ]);
    base.build().unwrap();
    let text = "FROM tools AS Build\nCOPY b /out/b\n\
        FROM base.tar\nCOPY --from=build /out /etc\nCOPY --from=build /etc/a /etc/c\nENTRYPOINT [\"/own\"]\n\
        FROM scratch AS unused\n";
    let bench = Bench::new(&[("Containerfile", text), ("b", "b")]);
    std::fs::copy(base.output(), bench.folder().join("base.tar")).unwrap();
    let images = Build::read(bench.request()).unwrap().base_images().unwrap();
    assert_eq!(images, ["tools"]);
    let archives = BTreeMap::from([("tools".to_owned(), base.output())]);
    let request = BuildRequest {
        target: Some("1".to_owned()),
        name: Some("shop:2".to_owned()),
        ..bench.request()
    };
    assert_eq!(
        bench.build_with(request, &archives).unwrap().name,
        "docker.io/library/shop:2"
    );
    let (settings, root) = bench.unpacked();
    // Arguments of the base image do not go to another program.
    assert_eq!(
        (settings.entrypoint.unwrap(), settings.cmd),
        (vec!["/own".to_owned()], None)
    );
    assert!(settings.env.unwrap().contains(&"A=1".to_owned()));
    let content = |path: &str| std::fs::read_to_string(root.join(path)).unwrap();
    assert_eq!(
        [content("etc/a"), content("etc/b"), content("etc/c")],
        ["from base", "b", "from base"]
    );
}

#[test]
fn copies_from_a_stage_keep_modes_and_owners() {
    let text = "FROM scratch AS first\nCOPY --chown=1000:1001 --chmod=1777 data /tmp\n\
        FROM scratch\nCOPY --from=first / /\nCOPY --from=first --chown=7:8 --chmod=640 /tmp/a /given\n";
    let bench = Bench::new(&[("Containerfile", text), ("data/a", "a")]);
    bench.build().unwrap();
    let mut root = run::Root::new(bench.directory.path()).unwrap();
    let stage = stage::Stage::of_archive(&bench.output()).unwrap();
    root.update(&stage).unwrap();
    let metadata = |path: &str| root.path.join(path).metadata().unwrap();
    let mode = |path: &str| metadata(path).permissions().mode() & 0o7777;
    assert_eq!((mode("tmp") & 0o777, mode("given")), (0o777, 0o640));
    if trireme_require::root() {
        use std::os::unix::fs::MetadataExt as _;
        let owner = |path: &str| (metadata(path).uid(), metadata(path).gid());
        assert_eq!(mode("tmp"), 0o1777);
        assert_eq!(
            ["tmp", "tmp/a", "given"].map(owner),
            [(1000, 1001), (1000, 1001), (7, 8)]
        );
    }
}

#[test]
fn a_folder_with_one_program_needs_no_file() {
    let bench = Bench::new(&[("data/x", "x"), (".git/config", "")]);
    std::fs::copy("/bin/cat", bench.folder().join("show")).unwrap();
    bench.build().unwrap();
    let (settings, root) = bench.unpacked();
    assert_eq!(settings.entrypoint.unwrap(), ["/app/show"]);
    assert!(root.join("app/data/x").exists() && !root.join("app/.git").exists());
    if trireme_require::root() {
        let shown = Command::new("chroot")
            .arg(&root)
            .args(["/app/show", "/app/data/x"])
            .output()
            .unwrap();
        assert_eq!(shown.stdout, b"x", "{shown:?}");
    }
    // The program alone is enough.
    let request = BuildRequest {
        context: bench.folder().join("show"),
        ..bench.request()
    };
    let built = bench.build_with(request, &BTreeMap::new()).unwrap();
    assert!(built.name.starts_with("docker.io/library/show:"), "{}", built.name);
    assert!(!bench.unpacked().1.join("app/data").exists());
}

#[test]
fn a_command_changes_files() {
    let text = "FROM busy.tar\nCOPY a /old/a\nCOPY a /kept\nENV GREETING=hello\nWORKDIR /work\n\
        RUN [\"/bin/sh\", \"-c\", \"echo $GREETING > new; ln new twin; rm -r /old; chmod 700 /kept; echo > /dev/null\"]\n\
        RUN [\"/bin/sh\", \"-c\", \"exit 3\"]\n";
    let shell = Bench::new(&[]);
    std::fs::create_dir_all(shell.folder()).unwrap();
    // A folder with the programs that the command needs, each with its libraries.
    let mut containerfile = "FROM scratch\n".to_owned();
    for program in ["sh", "ln", "rm", "chmod"] {
        let listed = Command::new("ldd").arg(format!("/bin/{program}")).output().unwrap();
        let listed = String::from_utf8(listed.stdout).unwrap();
        let libraries = listed.split_whitespace().filter(|word| word.starts_with('/'));
        for path in libraries.map(str::to_owned).chain([format!("/bin/{program}")]) {
            let name = path.replace('/', "_");
            std::fs::copy(&path, shell.folder().join(&name)).unwrap();
            containerfile.push_str(&format!("COPY {name} {path}\n"));
        }
    }
    std::fs::write(shell.folder().join("Containerfile"), containerfile).unwrap();
    shell.build().unwrap();

    let bench = Bench::new(&[("Containerfile", text), ("a", "a")]);
    std::fs::copy(shell.output(), bench.folder().join("busy.tar")).unwrap();
    let failed = bench.build().unwrap_err();
    if !trireme_require::root() {
        assert!(failed.contains("RUN needs root"), "{failed}");
        return;
    }
    assert_eq!(failed, "Containerfile:7: the command ended with exit code 3");
    let (text, _) = text.rsplit_once("RUN").unwrap();
    std::fs::write(bench.folder().join("Containerfile"), text).unwrap();
    let first = bench.build().unwrap();
    assert_eq!(bench.build().unwrap(), first, "the same commands give another image");
    let (_, root) = bench.unpacked();
    assert_eq!(std::fs::read_to_string(root.join("work/twin")).unwrap(), "hello\n");
    assert!(!root.join("old").exists() && !root.join("dev").exists() && !root.join("etc/resolv.conf").exists());
    assert_eq!(
        root.join("kept").metadata().unwrap().permissions().mode() & 0o777,
        0o700
    );

    // The command has no CAP_SYS_ADMIN (bit 21), and cannot write the kernel's settings.
    let text = r"FROM busy.tar
        RUN while read name value; do [ $name != CapEff: ] || [ $((0x$value >> 21 & 1)) = 0 ] || exit 4; done < /proc/self/status
        RUN [ -e /proc/sys/kernel/core_pattern ] && [ ! -w /proc/sys/kernel/core_pattern ]
        RUN [ -s /etc/hosts ] && [ ! -w /etc/hosts ] && [ -d /sys/kernel ] && [ ! -w /sys/kernel ]
        ";
    std::fs::write(bench.folder().join("Containerfile"), text).unwrap();
    bench.build().unwrap();
    capabilities_pass_through_copies_and_commands(&bench);
}

/// `bench` has the image `busy.tar`.
fn capabilities_pass_through_copies_and_commands(bench: &Bench) {
    // The value of `setcap cap_net_bind_service=ep`.
    let capabilities = FileCapabilities::parse(&[[1, 0, 0, 2], [0, 4, 0, 0], [0; 4], [0; 4], [0; 4]].concat());
    assert!(capabilities.is_some());
    let attributes = FileAttributes {
        capabilities,
        ..FileAttributes::of_root(0o755)
    };
    let mut base = stage::Stage::empty();
    let write = |files: &mut stage::Files<'_>| files.file(Path::new("serve"), attributes, 0, std::io::empty());
    base.add_layer(bench.directory.path(), "serve", write).unwrap();
    write_image(
        &bench.folder().join("base.tar"),
        "base:1",
        &base.configuration(),
        &base.layers,
    )
    .unwrap();
    let text = "FROM busy.tar\nCOPY --from=base.tar /serve /serve\nRUN ln /serve /twin\n";
    std::fs::write(bench.folder().join("Containerfile"), text).unwrap();
    bench.build().unwrap();

    let built = stage::Stage::of_archive(&bench.output()).unwrap();
    let mut last = tar::Archive::new(built.layers.last().unwrap().open().unwrap());
    let entries = last.entries().unwrap();
    let found: Vec<_> = entries
        .map(|entry| FileCapabilities::of_entry(&mut entry.unwrap()))
        .collect();
    assert_eq!(found, [capabilities; 2]);
}

#[test]
fn a_base_image_cannot_have_other_layers_than_its_id_covers() {
    let [honest, forged] = ["honest", "forged"].map(|content| {
        let bench = Bench::new(&[("Containerfile", "FROM scratch\nCOPY a /a\n"), ("a", content)]);
        bench.build().unwrap();
        let archive = Archive::open(&bench.output()).unwrap();
        let image = archive.images().unwrap().remove(0);
        (archive.layers(&image).unwrap(), image.configuration, bench)
    });
    let bench = Bench::new(&[("Containerfile", "FROM base.tar\n")]);
    let configuration = serde_json::from_slice(&honest.1).unwrap();
    write_image(&bench.folder().join("base.tar"), "base:1", &configuration, &forged.0).unwrap();
    let failed = bench.build().unwrap_err();
    assert!(failed.contains("are not those of its configuration"), "{failed}");
}

#[test]
fn packages_are_unpacked_into_a_merged_system() {
    let bench = Bench::new(&[
        (
            "p/DEBIAN/control",
            "Package: demo\nVersion: 1\nArchitecture: all\nMaintainer: x\nDescription: x\n",
        ),
        ("p/lib/demo", "library"),
        ("p/var/run/demo", "state"),
        ("p/usr/share/doc/demo/copyright", "licence"),
        ("p/usr/share/doc/demo/changelog", "long"),
        ("p/usr/share/ca-certificates/mozilla/a.crt", "A"),
    ]);
    let package = bench.directory.path().join("demo.deb");
    let made = Command::new("dpkg-deb")
        .args(["--root-owner-group", "--build"])
        .args([&bench.folder().join("p"), &package])
        .output();
    assert!(made.unwrap().status.success());
    let mut stage = stage::Stage::empty();
    stage.adds_users = true;
    let scratch = bench.directory.path();
    let packages = [package];
    stage
        .add_layer(scratch, "demo", |files| debian::write(&packages, files))
        .unwrap();
    let owner = stage.owner("demo", scratch).unwrap();
    assert_eq!((owner.user, stage.layers.len()), (999, 2));
    write_image(&bench.output(), "demo:1", &stage.configuration(), &stage.layers).unwrap();
    let (_, root) = bench.unpacked();
    let content = |path: &str| std::fs::read_to_string(root.join(path)).unwrap_or_default();
    assert_eq!(content("usr/lib/demo"), "library");
    assert_eq!(content("run/demo"), "state");
    assert_eq!(std::fs::read_link(root.join("lib")).unwrap(), Path::new("usr/lib"));
    assert_eq!(content("usr/share/doc/demo/copyright"), "licence");
    assert!(!root.join("usr/share/doc/demo/changelog").exists());
    assert_eq!(content("etc/ssl/certs/ca-certificates.crt"), "A");
    assert!(content("var/lib/dpkg/status.d/demo").starts_with("Package: demo\n"));
    assert!(content("etc/passwd").contains("\ndemo:x:999:999:"));
}
