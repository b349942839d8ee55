// Package format defines which levels of the cluster's formats a program supports, so that nodes
// with two versions of the program can form one cluster.
//
// A level is the version of everything that the nodes exchange and store together: entries of the
// raft log with their commands, snapshots, requests and frames. A change that an older program
// would misread needs a new level. Each node announces the levels that it supports. The cluster
// uses a level that all its nodes support. It moves to the next one when the last node has been
// upgraded, and never goes back. Nothing of a later level is sent before that. A node that does not
// support the level of the cluster is refused. A cluster whose level is below the range of its
// leader is raised to that range before it admits a node.
//
// Additions that older programs ignore need no new level. Examples are attributes of a node, fields
// of a protobuf message, and the end of the preamble of a raft connection.
//
// The package also has the encoding of a shoal.Node, which gossip and the raft log share.
package format
