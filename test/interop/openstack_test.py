"""Tests the member at ENDPOINT with OpenStack's etcd3gw and tooz, which use the JSON gateway."""

import os
import time
import unittest
import uuid

import etcd3gw
from tooz import coordination

HOST, PORT = os.environ["ENDPOINT"].split(":")


def unique():
    return uuid.uuid4().hex


class Etcd3gw(unittest.TestCase):
    def setUp(self):
        self.client = etcd3gw.client(host=HOST, port=int(PORT), timeout=60)
        self.addCleanup(self.client.session.close)
        self.key = unique()

    def test_status_and_members(self):
        self.assertIn("version", self.client.status())
        self.assertEqual(len(self.client.members()), 1)

    def test_keys(self):
        for name in "ba":
            self.client.put(f"{self.key}/{name}", name)
        found = self.client.get_prefix(self.key, sort_order="descend", sort_target="key")
        self.assertEqual([value for value, _ in found], [b"b", b"a"])
        self.assertTrue(self.client.delete_prefix(self.key))
        self.assertEqual(self.client.get(f"{self.key}/a"), [])

    def test_transactions(self):
        self.assertTrue(self.client.create(self.key, "1"))
        self.assertFalse(self.client.create(self.key, "2"))
        self.assertTrue(self.client.replace(self.key, "1", "3"))
        self.assertEqual(self.client.get(self.key), [b"3"])

    def test_watch(self):
        self.client.put(self.key, "1")
        [(_, stored)] = self.client.get(self.key, metadata=True)
        events, cancel = self.client.watch(self.key, start_revision=int(stored["mod_revision"]))
        self.addCleanup(cancel)
        self.assertEqual(next(events)["kv"]["value"], b"1")

    def test_fifty_leased_puts(self):
        for index in range(50):
            self.client.put(f"{self.key}/{index}", "x", lease=self.client.lease(600))
        self.assertEqual(len(self.client.get_prefix(self.key)), 50)

    def test_lease_refresh_and_revocation(self):
        lease = self.client.lease(600)
        self.client.put(self.key, "x", lease=lease)
        self.assertEqual(lease.refresh(), 600)
        self.assertGreater(lease.ttl(), 0)
        self.assertEqual(lease.keys(), [self.key.encode()])
        lease.revoke()
        self.assertEqual(self.client.get(self.key), [])

    def test_lock(self):
        first, second = (self.client.lock(self.key, ttl=600) for _ in range(2))
        self.assertTrue(first.acquire())
        self.assertFalse(second.acquire())
        self.assertEqual(first.refresh(), 600)
        self.assertTrue(first.release())
        self.assertTrue(second.acquire())

    def test_connection_that_was_idle(self):
        self.client.put(self.key, "x")
        time.sleep(7)  # Node.js closes idle connections after 5 s by default.
        self.assertEqual(self.client.get(self.key), [b"x"])


class Tooz(unittest.TestCase):
    def setUp(self):
        self.name = unique().encode()
        self.first, self.second = self.start(b"first"), self.start(b"second")

    def start(self, member, seconds=600):
        url = f"etcd3+http://{HOST}:{PORT}?lock_timeout={seconds}&membership_timeout={seconds}"
        coordinator = coordination.get_coordinator(url, member)
        coordinator.start()
        self.addCleanup(coordinator.client.session.close)
        return coordinator

    def test_lock(self):
        held, wanted = self.first.get_lock(self.name), self.second.get_lock(self.name)
        self.assertTrue(held.acquire())
        self.assertFalse(wanted.acquire(blocking=False))
        self.assertTrue(held.release())
        self.assertTrue(wanted.acquire(blocking=False))

    def test_lock_heartbeat(self):
        lock = self.first.get_lock(self.name)
        self.assertTrue(lock.acquire())
        self.assertTrue(lock.heartbeat())
        self.assertTrue(lock.release())

    def test_lock_of_a_dead_holder(self):
        self.assertTrue(self.start(b"dead", seconds=2).get_lock(self.name).acquire())
        self.assertTrue(self.second.get_lock(self.name).acquire(blocking=60))

    def test_groups(self):
        self.first.create_group(self.name).get()
        self.assertIn(self.name, self.second.get_groups().get())
        self.first.delete_group(self.name).get()
        self.assertNotIn(self.name, self.second.get_groups().get())

    def test_membership(self):
        self.first.create_group(self.name).get()
        for coordinator in (self.first, self.second):
            coordinator.join_group(self.name).get()
            coordinator.heartbeat()
        self.second.leave_group(self.name).get()
        self.assertEqual(self.second.get_members(self.name).get(), {b"first"})

    def test_capabilities(self):
        self.first.create_group(self.name).get()
        self.first.join_group(self.name, {"zone": "a"}).get()
        self.first.update_capabilities(self.name, {"zone": "b"}).get()
        self.assertEqual(self.second.get_member_capabilities(self.name, b"first").get(), {"zone": "b"})


unittest.main()
