"""The harness for scripts that run real Quorate processes.

    sys.path.append(f"{sys.path[0]}/..")
    from harness import Cluster

    with Cluster(quorate, 3) as cluster:
        cluster.configure("cluster.partitions = 16")
        cluster.bootstrap()
        assert cluster.members[0].call("SET", "key", "value") == "OK"

Importing this package puts the script under a supervisor, which removes all its processes and temporary files when it
ends. Import it before starting any thread.
"""

from .checks import TestFailure, expect, wait_until
from .cluster import Cluster, client_addresses, healthy_cluster, running_nodes
from .commands import attempt, finish, require, run, spawn
from .files import TARGET, workspace
from .load import Load, repeating
from .node import Node
from .packages import node_command, use_packages
from .resp import Client, ErrorReply
from .servers import Demo, kvrocks_server, redis_server
from .supervisor import supervise

supervise()
