"""Exercises python3-etcd3 against the server at HOST PORT."""
import sys
import threading

import etcd3

client = etcd3.client(host=sys.argv[1], port=int(sys.argv[2]))

client.put('p', 'one')
value, metadata = client.get('p')
assert (value, metadata.version) == (b'one', 1)
assert client.put_if_not_exists('p', 'two') is False
assert client.replace('p', 'one', 'two') is True
client.put('q', 'three')
assert [value for value, _ in client.get_range('p', 'r', sort_order='descend')] == [b'three', b'two']

succeeded, responses = client.transaction(
    compare=[client.transactions.value('p') == 'two', client.transactions.version('q') > 0],
    success=[client.transactions.put('p', 'four'), client.transactions.get('p')],
    failure=[],
)
assert succeeded and responses[1][0][0] == b'four'

events, cancel = client.watch_prefix('w')
threading.Timer(0.05, lambda: client.put('w1', 'seen')).start()
assert next(events).value == b'seen'
cancel()

lease = client.lease(30)
client.put('leased', 'x', lease)
assert lease.granted_ttl == 30 and lease.keys == [b'leased']
lease.refresh()
lease.revoke()
assert client.get('leased') == (None, None)

with client.lock('job', ttl=10) as lock:
    assert lock.is_acquired()
assert not lock.is_acquired()

assert [member.name for member in client.members] == ['default']
assert client.status().leader.id == next(client.members).id
client.compact(metadata.mod_revision + 1)
assert client.delete_prefix('p').deleted == 1
print('all is well')
