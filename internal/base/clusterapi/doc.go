// Package clusterapi has what the broker, the server and package cluster agree on beyond the public
// API: the name and the secrets of a cluster, the directories of its logs, and the private ways in
// which the broker reaches the replicated log. It is apart from package cluster so that its other
// users link no raft.
package clusterapi
