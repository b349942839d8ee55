package clusterapi

// This file connects the two halves of a stateless replica, without an exported method.
// Package node reads from the shared store which cluster lives. Package cluster has the replicated
// log, and replaces it when the replica goes to another cluster.

// StatelessLog is the replicated log of a disposable replica. After its start it belongs to no
// cluster.
type StatelessLog interface {
	// Abandon stops the log. When it returns, nothing more is applied, and commands fail as they do
	// after an eviction.
	Abandon()
	// Enter follows Abandon. It starts an empty log that talks only to replicas with the same
	// cluster ID. If found is set, this replica creates the cluster.
	Enter(id uint64, found bool) error
	// Address returns where other replicas reach the present log.
	Address() string
	// SetAddresses gives the addresses of all replicas of the present cluster.
	SetAddresses(list []string)
}

// StatelessHandle gives the StatelessLog of the public type that embeds it to StatelessLogOf.
type StatelessHandle struct{ take func() StatelessLog }

// NewStatelessHandle returns the StatelessHandle for a function that returns the StatelessLog.
func NewStatelessHandle(take func() StatelessLog) StatelessHandle { return StatelessHandle{take} }

func (h *StatelessHandle) disposableHandle() *StatelessHandle { return h }

// StatelessLogOf returns the StatelessLog of a value that embeds a StatelessHandle from
// NewStatelessHandle, and otherwise nil.
func StatelessLogOf(v any) StatelessLog {
	h, ok := v.(interface{ disposableHandle() *StatelessHandle })
	if !ok || h.disposableHandle().take == nil {
		return nil
	}
	return h.disposableHandle().take()
}
