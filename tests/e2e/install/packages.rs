//! Builds the packages of the program, and installs and removes each on a machine.

use std::{path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use trireme_tests::harness::workspace;

use super::{Machine, program};

/// Files that both packages install.
const FILES: &str = "/usr/bin/trireme /usr/lib/systemd/system/trireme-server.service \
    /usr/lib/systemd/system/trireme-agent.service /usr/share/man/man1/trireme-cluster-backup.1.gz \
    /usr/share/bash-completion/completions/trireme /usr/share/fish/vendor_completions.d/trireme.fish \
    /usr/share/zsh/*/_trireme";

/// Builds all packages in `work/packages`. Without symbols and compression, that takes seconds.
const BUILD: &str = r#"
set -e
strip -o "$WORK/trireme" "$PROGRAM"
PACKAGE_COMPRESSION=none SOURCE_DATE_EPOCH=1700000000 deploy/package/build.sh "$WORK/trireme" target/images "$WORK/packages"
dpkg-query --status libc6 libgcc-s1 libstdc++6 >"$WORK/status"
"#;

/// Gives the machine its own `/usr` and its own database of packages.
const PREPARE: &str = r#"
set -e
for part in bin lib share; do
    mkdir "$WORK/$part" "$WORK/$part.work"
    mount -t overlay overlay -o "lowerdir=/usr/$part,upperdir=$WORK/$part,workdir=$WORK/$part.work" "/usr/$part"
done
# Scripts of RPM packages do not look in /usr/local.
cp --remove-destination /usr/local/bin/systemctl /usr/bin/
mkdir -p /var/lib/dpkg/info /var/lib/dpkg/updates
cp "$WORK/status" /var/lib/dpkg/
rm -f /etc/dpkg/dpkg.cfg.d/*
echo "log /run/dpkg" >/etc/dpkg/dpkg.cfg
"#;

#[test]
fn packages_are_installed_and_removed() -> Result<()> {
    let work = tempfile::tempdir()?;
    build(work.path())?;
    let machine = Machine::new("oar-1", None)?;
    let run = |line: &str| machine.run(&format!("WORK={}; cd $WORK/packages; {line}", work.path().display()));
    run(PREPARE)?;
    run("sha256sum --check --quiet SHA256SUMS")?;

    run("dpkg --install *.deb")?;
    run("trireme install server --cluster-init --advertise-address 127.0.0.1")?;
    run("trireme create configmap kept")?;
    serves_until_removed(&run, "dpkg --install *.deb", "dpkg --purge trireme")?;

    // The database of this machine has no RPM packages that could provide glibc.
    let rpm = "rpm --dbpath /var/lib/rpm --nodeps";
    run(&format!("{rpm} --install *.rpm && systemctl start trireme-server"))?;
    let update = format!("{rpm} --upgrade --replacepkgs *.rpm");
    serves_until_removed(&run, &update, &format!("{rpm} --erase trireme"))?;

    run("tar --extract --file trireme-*-linux-*.tar --directory $WORK")?;
    run("cd $WORK/trireme-*-linux-* && sha256sum --check --quiet SHA256SUMS && ./trireme install server")?;
    run("trireme get configmap kept && trireme uninstall --yes && test ! -e /usr/local/bin/trireme")?;

    // The image has all that its program needs.
    run("mkdir $WORK/image $WORK/root && tar --extract --file trireme-*-image-*.tar --directory $WORK/image")?;
    run("tar --extract --file \"$(ls -S $WORK/image/blobs/sha256/* | head -1)\" --directory $WORK/root")?;
    let version = run("test -d $WORK/root/tmp && chroot $WORK/root /usr/bin/trireme --version")?;
    ensure!(version.starts_with("trireme "), "{version}");
    Ok(())
}

fn build(work: &Path) -> Result<()> {
    let output = Command::new("bash")
        .args(["-c", BUILD])
        .env("PROGRAM", program())
        .env("WORK", work)
        .current_dir(workspace())
        .output()
        .context("running bash")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Checks an installed package whose server runs: an update restarts nothing, and a removal keeps only the data.
fn serves_until_removed(run: &dyn Fn(&str) -> Result<String>, update: &str, remove: &str) -> Result<()> {
    run(&format!("ls {FILES} && trireme get configmap kept"))?;
    let process = run("pgrep --exact --runstates D,R,S trireme")?;
    run(update)?;
    let after = run("pgrep --exact --runstates D,R,S trireme")?;
    ensure!(after == process, "`{update}` has restarted the server");
    run(remove)?;
    let left = run(&format!(
        "ls {FILES} 2>/dev/null; pgrep --exact --runstates D,R,S trireme; ls /var/lib/trireme/server.json"
    ))?;
    ensure!(left == "/var/lib/trireme/server.json\n", "after `{remove}`: {left}");
    Ok(())
}

#[test]
fn a_program_for_a_newer_glibc_is_refused() -> Result<()> {
    let objections = |binary: &Path| {
        let output = Command::new(workspace().join("deploy/package/check-portable.sh"))
            .arg(binary)
            .output()?;
        ensure!(!output.status.success(), "{} was accepted", binary.display());
        Ok(String::from_utf8(output.stderr)?)
    };
    let said = objections("/bin/bash".as_ref())?;
    ensure!(said.contains("needs the library libtinfo"), "{said}");
    // The tests are built against this host's glibc. RocksDB is linked statically.
    let said = objections(&program())?;
    ensure!(
        !said.contains("rocksdb") && !said.contains("looks for libraries"),
        "{said}"
    );
    ensure!(said.contains("GLIBC_2.34,") && !said.contains("GLIBC_2.2.5,"), "{said}");
    Ok(())
}
