// Package disposable connects the two halves of a disposable replica, without an exported method.
// Package node reads from the shared store which cluster lives. Package cluster has the replicated
// log, and replaces it when the replica goes to another cluster.
package disposable

// Log is the replicated log of a disposable replica. After its start it belongs to no cluster.
type Log interface {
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

// Handle gives the Log of the public type that embeds it to Of.
type Handle struct{ take func() Log }

// NewHandle returns the Handle for a function that returns the Log.
func NewHandle(take func() Log) Handle { return Handle{take} }

func (h *Handle) disposableHandle() *Handle { return h }

// Of returns the Log of a value that embeds a Handle from NewHandle, and otherwise nil.
func Of(v any) Log {
	h, ok := v.(interface{ disposableHandle() *Handle })
	if !ok || h.disposableHandle().take == nil {
		return nil
	}
	return h.disposableHandle().take()
}
