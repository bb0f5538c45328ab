"""Words a notification, and hands it to the mail server or the chat that the policy names."""

import smtplib
import ssl
from collections.abc import Iterable
from contextlib import closing, suppress
from email.message import EmailMessage
from email.utils import formatdate
from hashlib import sha256
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

import aiohttp

from trimast.auth.identity_directory import TlsFilesRefused
from trimast.master.auth.secret_cipher import NoSecretsKey, SecretCipher
from trimast.master.registry.cluster.policy import SETTING_SECRETS
from trimast.master.registry.jobs.outbox import Notification
from trimast.master.registry.jobs.records import JobState
from trimast.master.registry.state import RegistryState
from trimast.model.jobs.names import name_of, spell_key
from trimast.model.notifications import (
    MAIL,
    MailServer,
    channel_of,
    parse_chat_webhooks,
    parse_mail_credentials,
    parse_mail_server,
)
from trimast.model.policy import CHAT_WEBHOOKS, MAIL_CREDENTIALS, ClusterPolicy
from trimast.model.strings import printable
from trimast.net.client.sessions import create_session, load_authorities
from trimast.process.fair_threads import FairThreads

TIMEOUT_S: Final = 20.0
_OUTCOMES: Final = {
    JobState.RUNNING: "has started",
    JobState.DONE: "has succeeded",
    JobState.FAILED: "has failed",
    JobState.CANCELLED: "was cancelled",
}


class NotSent(Exception):
    """A notification was not sent. The message has no secret."""


class RecipientRefused(NotSent):
    """The mail server works, but has refused this recipient."""

    def __init__(self, code: int) -> None:
        super().__init__(f"the mail server has refused a recipient with status {code}")
        self.is_final: Final = code >= 500


class Channels:
    """The mail server and the chats of a cluster."""

    def __init__(self, cluster: str, registry: RegistryState, cipher: SecretCipher) -> None:
        self._cluster = cluster
        self._registry = registry
        self._cipher = cipher
        self._threads = FairThreads("notify")

    def check_recipients(self, policy: ClusterPolicy, recipients: Iterable[str]) -> None:
        """Raise ValueError for the first recipient that the cluster cannot reach."""
        for recipient in recipients:
            if error := self._validate(policy, recipient):
                raise ValueError(f"notify: {error}")

    def _validate(self, policy: ClusterPolicy, recipient: str) -> str | None:
        """Return why the cluster cannot reach a recipient, or None."""
        if channel_of(recipient) == MAIL:
            if policy.mail_server:
                return None
            return "the cluster has no mail server; an operator can set mail_server"
        try:
            chats = self._read_webhooks()
        except NotSent as error:
            return str(error)
        if recipient in chats:
            return None
        remedy = f"it has {', '.join(chats)}" if chats else "an operator can set chat_webhooks"
        return f"the cluster has no {recipient}; {remedy}"

    async def send(self, policy: ClusterPolicy, notification: Notification, origin: str) -> None:
        """Send a notification with a link to the web UI at `origin`. Raises NotSent."""
        if error := self._validate(policy, notification.recipient):
            raise NotSent(error)
        link = f"{origin}/#/job/{quote(spell_key(notification.job), safe='')}"
        try:
            tls = await self._threads.run(load_authorities, policy.notify_ca_file or None)
        except OSError as error:
            raise NotSent(f"notify_ca_file cannot be read: {error}") from None
        if channel_of(notification.recipient) != MAIL:
            # A name may have @ and _, which are text only in a code span. It has no backtick.
            summary = _summarize(notification, f"`{name_of(notification.job)}`")
            await _post(self._read_webhooks()[notification.recipient], f"{summary}: {link}", tls)
            return
        server = parse_mail_server(policy.mail_server)
        sender = policy.mail_from or f"trimast@{server.host}"
        message = self._compose(notification, sender, link)
        await self._threads.run(_mail, server, self._decrypt(MAIL_CREDENTIALS), message, tls)

    def _compose(self, notification: Notification, sender: str, link: str) -> EmailMessage:
        summary = _summarize(notification, name_of(notification.job))
        # With the same id, a mailbox can drop a message that a new leader sends again.
        digest = sha256(f"{self._registry.identity.uuid} {notification}".encode()).hexdigest()
        message = EmailMessage()
        message["From"] = sender
        message["To"] = notification.recipient
        message["Subject"] = f"[{self._cluster}] {summary}"
        message["Date"] = formatdate(self._registry.clock.to_wall(notification.clock_ms) / 1000)
        message["Message-ID"] = f"<{digest[:32]}@{sender.partition('@')[2]}>"
        message["Auto-Submitted"] = "auto-generated"
        message.set_content(f"{summary}.\n\n{link}\n")
        return message

    def _read_webhooks(self) -> dict[str, str]:
        text = self._decrypt(CHAT_WEBHOOKS)
        return parse_chat_webhooks(text) if text else {}

    def _decrypt(self, setting: str) -> str:
        secret = self._registry.secrets.get(SETTING_SECRETS[setting])
        try:
            return "" if secret is None else self._cipher.decrypt(secret.sealed).decode()
        except (NoSecretsKey, TlsFilesRefused) as error:
            raise NotSent(f"{setting} cannot be decrypted: {error}") from None


def _summarize(notification: Notification, name: str) -> str:
    summary = f"Job {name} {_OUTCOMES[notification.state]}"
    if notification.count < 2 or notification.state is JobState.RUNNING:
        return summary
    counts = f"{notification.done} done and {notification.failed} failed"
    return f"{summary} ({counts}, of {notification.count} instances)"


def _mail(server: MailServer, credentials: str, message: EmailMessage, tls: ssl.SSLContext) -> None:
    if credentials and server.scheme == "smtp+plain":
        raise NotSent("mail_credentials are not sent without TLS; reset them, or use smtp://")
    try:
        smtp: smtplib.SMTP
        if server.scheme == "smtps":
            smtp = smtplib.SMTP_SSL(server.host, server.port, timeout=TIMEOUT_S, context=tls)
        else:
            smtp = smtplib.SMTP(server.host, server.port, timeout=TIMEOUT_S)
        with closing(smtp):
            if server.scheme == "smtp":
                smtp.starttls(context=tls)
            if credentials:
                smtp.login(*parse_mail_credentials(credentials))
            smtp.send_message(message)
            with suppress(OSError):  # The server has accepted the message.
                smtp.quit()
    except smtplib.SMTPRecipientsRefused as error:
        [(code, _)] = error.recipients.values()
        if code == 530:  # Some servers ask for a login only at this point.
            raise NotSent("the mail server requires a login; set mail_credentials") from None
        raise RecipientRefused(code) from None
    except smtplib.SMTPResponseException as error:  # Its text may quote the login.
        raise NotSent(f"{type(error).__name__} with status {error.smtp_code}") from None
    except (OSError, UnicodeError) as error:
        raise NotSent(printable(str(error) or type(error).__name__)) from None


async def _post(url: str, text: str, tls: ssl.SSLContext) -> None:
    """Post in the format of Slack's incoming webhooks, which most chats accept."""
    timeout = aiohttp.ClientTimeout(TIMEOUT_S)
    try:
        async with (
            create_session(outside=True, timeout=timeout) as session,
            session.post(url, json={"text": text}, ssl=tls, allow_redirects=False) as response,
        ):
            status = response.status
    except (aiohttp.ClientError, OSError, ValueError) as error:  # Its message may have the URL.
        raise NotSent(type(error).__name__) from None
    if status >= HTTPStatus.MULTIPLE_CHOICES:
        raise NotSent(f"the webhook has responded with status {status}")
