package membership

import (
	"context"
	"io"
)

// Node is the internal form of shoal.Node, which has the documentation.
type Node struct {
	Name            string
	Incarnation     uint64
	ServerReference string
	Attributes      map[string]string
}

// AttributeRun is shoal.AttributeRun: the attribute that identifies one run of a node.
const AttributeRun = "run"

// AttributeSessions is shoal.AttributeSessions: the attribute that says where a node stores
// sessions.
const AttributeSessions = "sessions"

// The values of AttributeSessions.
const (
	SessionsInLog   = "replicated log" // the node has no Storage
	SessionsInStore = "shared store"   // the node has a FencedStorage
)

// Replicator is the internal form of shoal.Cluster, which has the documentation.
type Replicator interface {
	Self() (Node, error)
	Run(ctx context.Context, self Node, update func(live []Node)) error
	Start(ctx context.Context, self Node, sm StateMachine) error
	SetPeers(live []Node)
	Propose(ctx context.Context, cmd []byte) (any, error)
	ProposeAsync(cmd []byte, done func(result any, err error))
	ProposeStable(cmd []byte, done func(result any, err error))
	Barrier(ctx context.Context) error
	Forward(node string, batch []byte, done func(error)) bool
	Call(ctx context.Context, node string, request []byte) ([]byte, error)
	Serving() bool
	Close() error
}

// Syncing is a Replicator whose Propose and ProposeAsync make every command stable. A node has one
// if its durability is fsync.
type Syncing interface {
	// ProposeUnsynced is ProposeAsync for a message with a weaker durability.
	ProposeUnsynced(cmd []byte, done func(result any, err error))
}

// Yielder is the internal form of shoal.Yielder, which has the documentation.
type Yielder interface {
	Yield(ctx context.Context) error
}

// Reporter has the internal forms of shoal.Reporter and shoal.NodeRemover, which have the
// documentation. If the Cluster lacks them, the results are zero and errors.ErrUnsupported.
type Reporter interface {
	FormatLevel() int
	Report() Report
	Remove(ctx context.Context, node string) error
}

// Report is the internal form of shoal.ClusterReport, which has the documentation.
type Report struct {
	Leader       string
	Majority     int
	Nodes        []NodeReport
	AppliedIndex uint64
	Reason       string
	Disk         Disk
	Open         bool
	Problem      string
	Warning      string
}

// NodeReport is the internal form of shoal.NodeReport, which has the documentation.
type NodeReport struct {
	Node  Node
	Voter bool
	Level int
}

// Disk is the internal form of shoal.Disk, which has the documentation.
type Disk struct {
	TotalBytes uint64
	FreeBytes  uint64
	Fault      string
}

// StateMachine is the internal form of shoal.StateMachine, which has the documentation.
type StateMachine interface {
	Apply(index uint64, node string, cmd []byte) any
	Admits(node Node) error
	NodeUp(index uint64, node Node)
	NodeDown(index uint64, node Node, successor string)
	Snapshot() (write func(w io.Writer) error, err error)
	Restore(r io.Reader) error
	Receive(node string, batch []byte, accepted func(error))
	Serve(ctx context.Context, node string, request []byte) ([]byte, error)
	ServingChanged(serving bool)
}
