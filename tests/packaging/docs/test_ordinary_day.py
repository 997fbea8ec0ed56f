"""An application's ordinary day: all its uses share one map of three nodes, through the usual faults.

To add a use, put its code into `web_application.py`, change its data in `Day.work`, and check it in `Day.check`.
"""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from gossip.client import Client
from tests.compat.applications import log_in, user
from tests.packaging.docs.jobs import check_job_runs_once
from tests.packaging.docs.recipes import wait_for_delivery
from tests.packaging.docs.shared_configuration import SharedConfiguration
from tests.packaging.docs.web_application import WebApplication
from tests.support.deployment import Deployment
from tests.support.nodes import wait_until
from tests.support.releases import PREVIOUS_RELEASE, check_out
from tests.support.resp import connected

USERS = ["ann", "bob", "eve"]
"""The user whose browser is connected to each pod."""


class Day:
    """Three pods, and what their users have done so far."""

    def __init__(self, stack, packages, release):
        self._stack = stack
        # With the default timeout, the machine's speed would decide how a node ends the stream of a hung application.
        self.sidecars = stack.enter_context(Deployment("--request-seconds=600", root=release))
        self.applications, self.chats, self.sessions = {}, {}, {}
        self.configuration = stack.enter_context(SharedConfiguration(self.sidecars, packages))
        for number, node in enumerate(self.sidecars.nodes):
            self.start_application(number, node)
        self.guest = self.applications[1].go_online("guest")
        self.idle_users = {name: log_in(self.applications[0].url, name) for name in map("idle-{}".format, range(20))}

    def start_application(self, number, node):
        self.configuration.start(number, node)
        application = self.applications[number] = self._stack.enter_context(WebApplication(node))
        application.go_online(USERS[number])
        self.chats[number] = application.join_chat()

    def work(self, hour):
        """Changes the data of each use, through the second pod. The new names and values are `hour`."""
        application = self.applications[1]
        self.sessions[hour] = log_in(application.url, hour)
        with Client(self.sidecars.nodes[1].url, 60) as operator:
            operator.delete_prefix("flags/")
            operator.put(f"flags/{hour}", "on")
        self.configuration.change(hour)
        self.guest.close()
        self.guest = application.go_online(f"guest-{hour}")
        application.call("changed", "tea")
        assert [application.call(cached, hour, "first") for cached in ("page", "report")] == ["first", "first"]
        assert [application.call("may_log_in", hour) for _ in range(5)] == [True] * 5

    def crawl(self, number, site):
        """Caches more new pages through a pod than the map holds."""
        for part in range(17):
            self.applications[number].call("crawl", [f"{site}/{part}/{page}" for page in range(10)], 400_000)

    def ask_cache(self, number, *command):
        """Returns a pod's reply to a Redis command in the cache's database."""
        with connected(self.sidecars.nodes[number].redis_port) as redis:
            return redis.pipeline([("SELECT", 1), command])[1]

    def check_unread_values(self):
        """Asserts that each pod has the values that no client reads during the day: idle sessions, and a tag."""
        for number, application in self.applications.items():
            assert [user(application.url, cookies) for cookies in self.idle_users.values()] == [*self.idle_users]
            assert sorted(self.ask_cache(number, "SMEMBERS", "tag:tea")) == [b"black", b"green"]

    def check(self, hour):
        """Asserts that the users of each pod see the work of `hour`, and are all still logged in."""
        for application in self.applications.values():
            self._check_pod(application, hour)
        for number, chat in self.chats.items():
            wait_for_delivery(chat, self.chats[(number + 1) % 3], f"{hour} from {number}")
        self.configuration.check()
        check_job_runs_once(self.sidecars.nodes)

    def _check_pod(self, application, hour):
        call, hours = application.call, [*self.sessions]
        assert [user(application.url, cookies) for cookies in self.sessions.values()] == hours
        wait_until(lambda: [name for name in hours if call("is_on", name)] == [hour], what="the flags")
        wait_until(lambda: [name for name in hours if call("watched_flag", name)] == [hour], what="the watched flags")
        wait_until(lambda: call("online") == ["ann", "bob", "eve", f"guest-{hour}"], what="the presence")
        wait_until(lambda: call("price", "tea", hour) == hour, what="the invalidation")
        assert [call(cached, hour, "second") for cached in ("page", "report")] == ["first", "first"]
        wait_until(lambda: not call("may_log_in", hour), what="the rate limit")


def upgrade_adds_cache_prefixes(day):
    """The old release has idle users, cached pages and a tag. After the rollout, a crawler fills the cache."""
    assert day.sidecars.nodes[0].stats()["version"] == PREVIOUS_RELEASE
    day.applications[0].call("crawl", [f"old/{page}" for page in range(10)], 400_000)
    day.ask_cache(0, "SADD", "tag:tea", "green")
    day.sidecars.upgrade("--cache-prefixes=db1:,report/")
    for number, old in [*day.applications.items()]:
        with day.sidecars.replaced(number) as node:
            day.start_application(number, node)
            old.close()
    day.ask_cache(1, "SADD", "tag:tea", "black")
    wait_until(lambda: day.sidecars.nodes[0].stats()["unprotectedEntries"] == "0", 60, "protected sessions")
    day.crawl(0, "first")
    assert day.applications[0].call("page", "old/0", "anew") == "anew"
    day.check_unread_values()


def sidecar_restarts(day):
    with ThreadPoolExecutor(2) as thread:
        with day.sidecars.killed(0):
            request = thread.submit(user, day.applications[0].url, day.sessions["morning"], 120)
            day.work("restart")
            writes = thread.submit(day.configuration.change_until_seen, 0, "restart")
        writes.result()
        assert request.result() == "morning"
    day.check("restart")


def sidecar_restarts_again(day, hour):
    with ThreadPoolExecutor(1) as thread, day.sidecars.killed(0):
        writes = thread.submit(day.configuration.change_until_seen, 0, hour)
    writes.result()
    day.configuration.check()


def pod_hangs(day):
    """The application hangs first, and falls behind a busy chat. Then its sidecar hangs, too."""
    with day.applications[2].hung(), Client(day.sidecars.nodes[2].url, 60) as chatter:
        for _ in range(40):
            chatter.publish("chat", bytes(80_000))  # 480 kB of JSON, so 40 exceed the socket's and the node's buffers
        with day.sidecars.hung(2):
            check_job_runs_once(day.sidecars.nodes[:2])
            day.work("hang")
    day.check("hang")


def rollout(day):
    """A crawler turns the cache over while each new pod starts."""
    idle_user = log_in(day.applications[0].url, "idle")
    for number, old in [*day.applications.items()]:
        with ThreadPoolExecutor(1) as thread:
            crawler = thread.submit(day.crawl, (number + 1) % 3, number)
            with day.sidecars.replaced(number) as node:
                day.start_application(number, node)
                crawler.result()
                day.work(f"rollout-{number}")
                old.close()
    day.check("rollout-2")
    day.check_unread_values()
    assert [user(application.url, idle_user) for application in day.applications.values()] == ["idle"] * 3
    assert [day.applications[0].call(cached, "morning", "anew") for cached in ("page", "report")] == ["anew"] * 2


@pytest.mark.early
def test_each_use_stays_right_through_an_upgrade_a_restart_a_hung_pod_and_a_rollout(
    packages, tmp_path_factory, is_full_run
):
    with ExitStack() as stack:
        day = Day(stack, packages, check_out(PREVIOUS_RELEASE, tmp_path_factory))
        upgrade_adds_cache_prefixes(day)
        day.work("morning")
        day.check("morning")
        sidecar_restarts(day)
        for number in range(11 if is_full_run else 0):
            sidecar_restarts_again(day, f"restart-{number}")
        pod_hangs(day)
        rollout(day)
