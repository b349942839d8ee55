// Package discovery has implementations of [github.com/shoalmq/shoal/cluster.Config].Discovery,
// with which the nodes of a cluster find each other without gossip: [Static] uses a fixed list
// of addresses, and [DNS] looks up a host name that has the addresses of all nodes.
//
//	c := cluster.New(cluster.Config{
//		Name:      "c01",
//		Discovery: discovery.Static{"10.0.0.1:17946", "10.0.0.2:17946", "10.0.0.3:17946"},
//		…
//	})
//
// Gossip, which is the default, needs the address of only one other node, and notices lost
// nodes sooner.
//
// To write your own Discovery, implement the method Run of [shoal.Discovery]. Whenever the list of
// nodes changes, pass it to update, with an entry [At] for each address. The list may contain nodes
// that do not run, because the cluster contacts every address to find out. Package discoverytest
// tests an implementation. The example in examples/discovery reads the list from a file.
//
// [Gossip] is for applications that bring their own [shoal.Replicator].
package discovery
