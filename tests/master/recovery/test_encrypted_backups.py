"""The backup of a cluster with certificates has all that a restore needs, and only for its key."""

import hashlib
import json
import os
import shutil
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from msgspec.structs import replace
from prometheus_client import CollectorRegistry
from pyrage import x25519

from tests.harness.clients.command import CommandResult
from tests.harness.leader.job_cluster import JobCluster
from tests.harness.master.stored_cluster import THREE, run
from trimast.auth.authority import Authority, Seal, sealed_authority
from trimast.auth.certificates import key_digest
from trimast.auth.own_identity import OwnIdentity
from trimast.auth.recovery_key import expects_authentication, new_recovery_key
from trimast.auth.replacement import has_successor_of
from trimast.master.auth import audit
from trimast.master.auth.guard import MasterAccess
from trimast.master.config import MasterConfig
from trimast.master.recovery.archive import ArchiveWriter
from trimast.master.recovery.data_directories import inspect_directory, registry_after
from trimast.master.recovery.encryption import decrypt_parts, encrypt_parts, read_keys
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.cluster.agent_backup_record import AgentBackupRecord
from trimast.master.registry.records import BackupRecord, SecretKey, SecretRecord
from trimast.master.registry.snapshot import capture
from trimast.master.registry.state import RegistryState
from trimast.master.server.policy import CurrentPolicy
from trimast.model.access import (
    AuthorityRecord,
    Grant,
    IdentityRecord,
    Level,
    TemplateTerms,
    TokenRecord,
)
from trimast.model.command import STORED_FILE_URI, Uri
from trimast.model.identity import Identity, IdentityKind
from trimast.model.releases import COMMAND_VERSION
from trimast.replication.recovery.backup_file import BackupHeader, BackupRefused

KEY = new_recovery_key()
SEAL = Seal(bytes(32))
SECRET = SecretKey("PASSWORD", user="alice")
CONTENT = os.urandom(1_500_000)
SHA256 = hashlib.sha256(CONTENT).hexdigest()


def a_registry(authentication_key: bytes = KEY.authentication_key) -> RegistryState:
    cluster = JobCluster()
    cluster.submit(env={"PASSWORD": "swordfish"})
    state, job = cluster.registry, cluster.job()
    uri = Uri(f"{STORED_FILE_URI}#sha256={SHA256}")
    template = replace(
        job.info.run.template, command=replace(job.info.run.template.command, uris=(uri,))
    )
    state.jobs.put(replace(job, info=job.info.with_run(template=template)), 1)
    authority = Authority.create("prod", now=datetime.now(UTC), days=100)
    state.access.authorities = (AuthorityRecord(*sealed_authority(authority, SEAL)),)
    state.access.put_identity(IdentityRecord(IdentityKind.MASTER, "m1", (b"lost",)))
    state.access.put_token(TokenRecord(b"digest", IdentityKind.MASTER, "", 1, 1 << 60), 0)
    terms = TemplateTerms(b"id", SEAL.close(b"endorsement key"))
    for_agents = TokenRecord(b"agents", IdentityKind.AGENT, "", 1, 1 << 60, template=terms)
    state.access.put_token(for_agents, 0)
    state.access.grants["viewer"] = Grant(Level.VIEWER)
    state.access.revoked_users["mallory"] = 1
    state.secrets[SECRET] = SecretRecord(SECRET, SEAL.close(b"hunter2"), True, 1, 0, "alice")
    state.backups = BackupRecord(KEY.recipient)
    state.agent_backups = AgentBackupRecord(((KEY.recipient, authentication_key),))
    return state


@dataclass
class Site:
    """A lost master and a new machine, below one directory."""

    root: Path

    def back_up(
        self,
        seal_key: bytes = SEAL.key,
        made_at_ms: int = 1_000,
        state: RegistryState | None = None,
    ) -> Path:
        header = BackupHeader("prod", THREE, 9, 2, made_at_ms, "m1", {})
        lost = self.root / "lost"
        snapshot = capture(state or a_registry())
        writer = ArchiveWriter(header, snapshot, seal_key, lost, audit.AuditLog(lost).lines_until)
        (self.root / "backup").write_bytes(b"".join(writer.parts()))
        return self.root / "backup"

    def restore(self, *options: str, key: str = KEY.secret, user: str = "root") -> CommandResult:
        new = self.root / "new"
        where = ("--data-dir", new / "data", "--identity", new / "identity")
        who = ("--addresses", "new:1/new:2/new:3", "--user", user)
        return run("first-master", self.root / "backup", *where, *who, *options, stdin=key)

    def restored(self) -> RegistryState:
        findings = inspect_directory(self.root / "new/data").findings
        return registry_after(findings, findings.configuration.base_index)

    def assert_refused(self, done: CommandResult, reason: str) -> None:
        assert done.code
        assert reason in done.err
        assert not (self.root / "new").exists()


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    monkeypatch.setenv("TRIMAST_CLUSTERS", str(tmp_path / "new/logins"))
    (tmp_path / "lost/content").mkdir(parents=True)
    (tmp_path / "lost/content" / SHA256).write_bytes(CONTENT)
    return Site(tmp_path)


def test_a_restore_has_the_authority_and_the_files_but_not_the_lost_masters(site: Site) -> None:
    backup = site.back_up()
    assert b"swordfish" not in backup.read_bytes()
    assert "intact" in run("inspect", backup, stdin=f"# a comment\n{KEY.secret}\n").out
    site.assert_refused(site.restore("--id", "m1"), "m1 is the id of a lost master")
    assert json.loads(site.restore().out)["master_id"].startswith("m2-")
    state, new = site.restored(), site.root / "new"
    for directory in (new / "identity", new / "logins/prod"):
        own = OwnIdentity(directory)
        assert state.access.knows(own.identity.kind, own.identity.name, key_digest(own.public_key))
    assert state.access.grant_of("root") == Grant(Level.ADMIN)
    assert state.access.revoked_masters == (b"lost",)
    assert list(state.access.tokens) == [b"agents"]
    seal = Seal.in_directory(new / "identity")
    assert seal.key != SEAL.key
    assert seal.open(state.access.list_templates()[0].sealed_key) == b"endorsement key"
    assert seal.open(state.access.authorities[0].sealed_key)
    assert seal.open(state.secrets[SECRET].sealed) == b"hunter2"
    assert (new / "data/content" / SHA256).read_bytes() == CONTENT
    assert state.restore.is_held
    assert state.backups == BackupRecord(KEY.recipient)


def test_a_restore_replaces_a_valid_authority_only_on_request(site: Site) -> None:
    site.back_up()
    site.restore()
    old_pem = site.restored().access.authorities_pem
    shutil.rmtree(site.root / "new")
    site.restore("--generate")
    assert old_pem not in site.restored().access.authorities_pem
    assert has_successor_of(site.root / "new/identity", old_pem)


def test_two_restores_of_one_backup_choose_different_ids(site: Site) -> None:
    site.back_up()
    first = json.loads(site.restore().out)["master_id"]
    shutil.rmtree(site.root / "new")
    assert json.loads(site.restore().out)["master_id"] != first
    assert site.restored().access.new_master_id() == "m3"


def test_a_master_that_joined_after_the_backup_cannot_pass_for_its_successor(site: Site) -> None:
    site.back_up()
    name = json.loads(site.restore().out)["master_id"]
    state, now = site.restored(), datetime.now(UTC)
    lost = Authority.create("prod", now=now, days=9).issue(
        Identity("prod", IdentityKind.MASTER, name), now=now, days=1
    )
    access = MasterAccess(
        MasterConfig(data_dir=site.root),
        lambda: state.access,
        CollectorRegistry(),
        lambda: ClusterMs(0),
        CurrentPolicy(MasterConfig(data_dir=site.root), state),
    )
    certificates = (lost.certificate_pem, (site.root / "new/identity/cert.pem").read_bytes())
    encoded = (
        x509.load_pem_x509_certificate(pem).public_bytes(Encoding.DER) for pem in certificates
    )
    assert [access.is_revoked_master(each) for each in encoded] == [True, False]


@pytest.mark.parametrize("user", ["mallory", "viewer"])
def test_a_restore_neither_readmits_nor_promotes_a_user(site: Site, user: str) -> None:
    site.back_up()
    assert json.loads(site.restore(user=user).out)["user"] == f"{user}-2"


def test_a_restore_is_the_first_line_of_the_audit_log(site: Site) -> None:
    site.back_up()
    site.restore()
    [line] = (site.root / "new/data" / audit.NAME).read_text().splitlines()
    record = json.loads(line)
    assert record["by"] == "root"
    assert record["action"].startswith("restore the cluster from the backup of 1970-01-01")


def test_a_wrong_key_or_cluster_changes_nothing(site: Site) -> None:
    backup = site.back_up()
    site.assert_refused(site.restore(key=new_recovery_key().secret), "does not decrypt")
    site.assert_refused(site.restore(key=KEY.secret[:-1]), "incomplete or mistyped")
    site.assert_refused(site.restore(key=""), "needs the recovery key")
    site.assert_refused(site.restore("--key-file", KEY.secret), "takes a file, not the key")
    site.assert_refused(site.restore("--cluster", "test"), "of the cluster prod, not of test")
    plain = ("--data-dir", site.root / "new", "--id", "m1", "--peers", "m1=a:1/a:2/a:3")
    site.assert_refused(run("restore", backup, *plain, stdin=KEY.secret), "init --restore")


def test_the_login_of_another_cluster_with_the_same_name_is_kept(site: Site) -> None:
    site.back_up()
    (site.root / "new/logins/prod").mkdir(parents=True)
    (site.root / "new/logins/prod/ca.pem").write_text("another authority")
    assert "belongs to another cluster" in site.restore().err
    assert not (site.root / "new/data").exists()


def test_a_truncated_backup_changes_nothing(site: Site) -> None:
    backup = site.back_up()
    data = backup.read_bytes()
    for size in (0, 10, 100, 70_000, len(data) - 1):
        backup.write_bytes(data[:size])
        site.assert_refused(site.restore(), "is damaged" if size > 10 else "is not a backup")


def test_a_clock_that_is_behind_the_backup_is_refused(site: Site) -> None:
    site.back_up(made_at_ms=1 << 45)
    site.assert_refused(site.restore(), "set the clock")


def test_a_backup_whose_authority_cannot_be_unsealed_is_not_intact(site: Site) -> None:
    checked = run("inspect", site.back_up(seal_key=b"x" * 32), stdin=KEY.secret)
    site.assert_refused(checked, "lacks the key of the cluster's certificate authority")


@pytest.mark.parametrize("content", [None, b"corrupt"])
def test_jobs_without_their_files_are_named(site: Site, content: bytes | None) -> None:
    file = site.root / "lost/content" / SHA256
    file.unlink()
    if content is not None:
        file.write_bytes(content)
    checked = run("inspect", site.back_up(), stdin=KEY.secret)
    assert (checked.code, "intact" in checked.out) == (1, False)
    restored = site.restore()
    assert restored.code == 0
    assert all("after a restore: job" in each.err for each in (checked, restored))


def test_the_authority_is_never_written_unencrypted(tmp_path: Path) -> None:
    state = a_registry()
    state.backups = BackupRecord()
    header = BackupHeader("prod", THREE, 9, 2, 0, "m1", {})
    with pytest.raises(BackupRefused, match="trimast backup --new-key"):
        ArchiveWriter(header, capture(state), SEAL.key, tmp_path, lambda _: ())


def test_encryption_passes_errors_on_and_can_be_abandoned() -> None:
    def parts() -> Iterator[bytes]:
        yield bytes(3_000_000)
        raise OSError("unreadable")

    with pytest.raises(OSError, match="unreadable"):
        list(encrypt_parts(parts(), KEY.recipient))
    assert next(encrypt_parts(parts(), KEY.recipient))


@pytest.mark.parametrize("recipient", ["", KEY.recipient], ids=["plain", "encrypted"])
def test_only_an_encrypted_backup_has_the_key_of_the_secrets(site: Site, recipient: str) -> None:
    state, key, backup = a_registry(), os.urandom(32), site.root / "backup"
    state.access.authorities, state.backups = (), BackupRecord(recipient)
    header = BackupHeader("prod", THREE, 9, 2, 1_000, "m1", {})
    writer = ArchiveWriter(header, capture(state), key, site.root / "lost", lambda _: ())
    backup.write_bytes(b"".join(writer.parts()))
    assert key not in backup.read_bytes()
    restore = ("restore", backup, "--data-dir", site.root / "new", "--id", "m1")
    peers, key_file = ("--peers", "m1=h:1/h:2/h:3"), site.root / "secrets.key"
    done = run(*restore, *peers, stdin=KEY.secret)
    if not recipient:
        assert (done.code, "not their key" in done.err) == (0, True)
        return
    site.assert_refused(done, "pass --secrets-key FILE")
    assert run(*restore, *peers, "--secrets-key", key_file, stdin=KEY.secret).code == 0
    assert key_file.read_bytes() == key


def test_the_url_of_a_store_means_the_newest_backup_of_its_only_cluster(site: Site) -> None:
    store = f"file://{site.root}"
    newest = "prod-20270102T000000Z.backup"
    site.assert_refused(run("inspect", store), "has no scheduled backups")
    site.back_up().rename(site.root / newest)
    (site.root / "prod-20270101T000000Z.backup").touch()
    assert "intact" in run("inspect", store, stdin=KEY.secret).out
    wrong_key = run("inspect", store, stdin=new_recovery_key().secret)
    site.assert_refused(wrong_key, f"does not decrypt {store}/{newest}")
    (site.root / "test-20270103T000000Z.backup").touch()
    site.assert_refused(run("inspect", store), "has backups of prod, test; name one")
    assert "intact" in run("inspect", f"{store}/{newest}", stdin=KEY.secret).out


def test_decryption_waits_for_its_reader_and_stops_with_it(site: Site) -> None:
    (site.root / "key").write_text(KEY.secret)
    keys = read_keys("backup", str(site.root / "key"))
    parts = decrypt_parts(site.back_up(), keys=keys, name="backup")
    before = set(threading.enumerate())
    assert len(next(parts)) < len(CONTENT)
    parts.close()
    assert set(threading.enumerate()) <= before


def test_a_backup_of_somebody_who_knows_only_the_public_key_is_refused(site: Site) -> None:
    assert "origin       authenticated" in run("inspect", site.back_up(), stdin=KEY.secret).out
    site.back_up(state=a_registry(authentication_key=b"a guess"))
    site.assert_refused(site.restore(), "its authentication code is wrong")

    backup = site.back_up(state=a_registry(authentication_key=b""))
    assert "may be forged" in run("inspect", backup, stdin=KEY.secret).err
    site.assert_refused(site.restore(), "may be forged")
    site.assert_refused(site.restore("--ca-fingerprint", "AB:CD"), "has another fingerprint")

    backup.write_bytes(b"".join(decrypt_parts(backup, keys=[KEY.secret], name="backup")))
    site.assert_refused(site.restore(), "may be forged")
    fields = json.loads(run("inspect", backup, "--json").out)
    assert site.restore("--ca-fingerprint", fields["ca_fingerprint"].lower()).code == 0


def test_the_restore_with_an_older_key_prints_the_fingerprint_of_the_authority(site: Site) -> None:
    keys = iter(x25519.Identity.generate, None)
    key = next(key for key in keys if not expects_authentication(str(key)))
    state = a_registry()
    state.backups = BackupRecord(str(key.to_public()))
    site.back_up(state=state)
    done = site.restore(key=str(key))
    assert done.code == 0
    certificate = x509.load_pem_x509_certificate(state.access.authorities_pem)
    digest = hashlib.sha256(certificate.public_bytes(Encoding.DER)).digest()
    assert digest.hex(":").upper() in done.err


def test_the_audit_log_is_restored_up_to_the_backup_with_an_intact_chain(site: Site) -> None:
    lost = audit.AuditLog(site.root / "lost")
    for index in (3, 9, 10):
        lost.record_restore(index, 1_000, "alice", f"entry {index}")
    lost.sync()
    state = a_registry()
    state.rules_version = COMMAND_VERSION
    site.back_up(state=state)
    assert site.restore().code == 0
    restored = audit.AuditLog(site.root / "new/data")
    records = [json.loads(line) for line in restored.lines("", 0)]
    assert [(record["by"], record["index"]) for record in records[:2]] == [
        ("alice", 3),
        ("alice", 9),
    ]
    assert [record["by"] for record in records[2:]] == ["root"]
    assert restored.check().errors == ()
