"""The job files of WordPress and MySQL in deploy/services/ run unchanged, in real podman.

The images consist of Debian's WordPress and MariaDB. Like the official ones, they start as root,
fill their volumes, and change to another user.
"""

from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

from deploy.release import ROOT
from tests.harness.machines.cluster import MachineCluster
from tests.harness.machines.images import (
    WORDPRESS_PACKAGES,
    ImageRegistry,
    add_podman_agent,
    enable_dns,
    fetch,
    find_addresses,
    image_registry,
)

MYSQL: Final = """
install -d -o mysql /run/mysqld
chown mysql: /var/lib/mysql
[ -d /var/lib/mysql/mysql ] || mariadb-install-db --user=mysql --skip-test-db --skip-name-resolve
cat > /run/init.sql <<END
create database if not exists $MYSQL_DATABASE;
grant all on $MYSQL_DATABASE.* to $MYSQL_USER@'%' identified by '$MYSQL_PASSWORD';
END
exec mariadbd --user=mysql --bind-address=0.0.0.0 --skip-name-resolve --init-file=/run/init.sql
"""
WORDPRESS: Final = """
cd /var/www/html
if [ ! -e index.php ]; then
    find /usr/share/wordpress -xtype l -delete
    cp -rL /usr/share/wordpress/. .
fi
cat > wp-config.php <<'END'
<?php
foreach (['HOST', 'USER', 'NAME', 'PASSWORD'] as $key) {
    define("DB_$key", getenv("WORDPRESS_DB_$key"));
}
define('WP_HTTP_BLOCK_EXTERNAL', true);
$table_prefix = 'wp_';
require ABSPATH . 'wp-settings.php';
END
echo -n $RELEASE >> history
chown -R www-data: .
mkdir -p /run/apache2 /run/lock/apache2
. /etc/apache2/envvars
exec apache2 -DFOREGROUND
"""
SERVICES: Final = ("mysql", "wordpress")
TITLE: Final = "marker-title"


def push_images(registry: ImageRegistry, release: str) -> None:
    registry.push("library/mysql", f"RELEASE={release}\n{MYSQL}", user="root", tag="8.0")
    registry.push("library/wordpress", f"RELEASE={release}\n{WORDPRESS}", user="root")


def install_blog(address: str) -> None:
    form = {
        "weblog_title": TITLE,
        "user_name": "author",
        "admin_password": "marker-5678",
        "admin_password2": "marker-5678",
        "admin_email": "author@example.org",
    }
    headers = {"Content-Type": "application/x-www-form-urlencoded"}
    with closing(HTTPConnection(address, timeout=120)) as connection:
        connection.request("POST", "/wp-admin/install.php?step=2", urlencode(form), headers)
        page = connection.getresponse().read().decode()
    assert "Success!" in page, page


def test_a_blog_survives_new_images_of_both_services(
    cluster: MachineCluster, podman_disk: Path, tmp_path: Path
) -> None:
    cluster.start()
    enable_dns(cluster)
    with image_registry(cluster.bed, tmp_path, WORDPRESS_PACKAGES) as registry:
        agent = add_podman_agent(cluster, podman_disk, registry, tier="webapp")
        push_images(registry, "a")
        assert cluster.command("secret", "set", "DB_PASSWORD", stdin="marker-1234").code == 0
        for service in SERVICES:
            outcome = cluster.command("submit", "--wait", f"{ROOT}/deploy/services/{service}.toml")
            assert outcome.code == 0, outcome.output
        [address] = find_addresses(cluster, "wordpress")
        install_blog(address)

        push_images(registry, "b")
        for service in SERVICES:
            outcome = cluster.command("job", "pull", "--wait", service)
            assert outcome.code == 0, outcome.output
        assert fetch(address, "/history") == "ab"
        assert TITLE in fetch(address, "/wp-login.php")
        uids = agent.run("ps -o uid:12= -C mariadbd,apache2").split()
        assert min(map(int, uids)) >= 1_000_000_000
