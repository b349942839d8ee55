package membership

import (
	"maps"
	"net"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// redirectTimeout is how long a node that sees no other node still sends its clients to the others.
// After that it assumes that they are gone, and gives no Server Reference.
const redirectTimeout = 30 * time.Second

// ServerReferences returns the Server References of other nodes that clients can use instead of
// this one: nodes that are in the cluster and that discovery sees. While this node sees no other
// node, it may be the one that is cut off, and for redirectTimeout it returns all nodes that were
// in the cluster.
func (m *Member) ServerReferences() []string {
	up := m.state.References()
	delete(up, m.self.Name)
	m.mu.Lock()
	var both, seen []string
	for name, node := range m.live {
		if name == m.self.Name || node.ServerReference == "" {
			continue
		}
		seen = append(seen, node.ServerReference)
		if up[name] != "" {
			both = append(both, node.ServerReference)
		}
	}
	gone := !m.aloneSince.IsZero() && time.Since(m.aloneSince) > redirectTimeout
	m.mu.Unlock()
	refs := both
	if len(refs) == 0 {
		refs = seen // they have just joined, or are about to
	}
	if len(refs) == 0 && !gone {
		refs = slices.Collect(maps.Values(up))
	}
	slices.Sort(refs)
	return refs
}

// ServerReference returns the next one of ServerReferences, "" if there are none.
func (m *Member) ServerReference() string {
	return m.NextReference(m.ServerReferences())
}

// NextReference returns one of refs, a different one each time; "" if there are none.
func (m *Member) NextReference(refs []string) string {
	if len(refs) == 0 {
		return ""
	}
	return refs[int(m.redirected.Add(1))%len(refs)]
}

// Redirect returns the error for a client that this node cannot serve, with a Server Reference if
// there is another node.
func (m *Member) Redirect(reason string) *errs.Error {
	e := &errs.Error{ReasonCode: packets.ServerUnavailable, Reason: reason}
	e.ServerReference = m.ServerReference()
	if e.ServerReference != "" {
		e.ReasonCode = packets.UseAnotherServer
	}
	return e
}

// ReferredNodes returns the node with a Server Reference, and then the other nodes of
// ServerReferences. A node that discovery does not see now has the attributes that it had last.
func (m *Member) ReferredNodes(first string) []Node {
	refs := m.ServerReferences()
	if i := slices.Index(refs, first); i >= 0 {
		refs = slices.Concat(refs[i:], refs[:i])
	} else {
		refs = slices.Insert(refs, 0, first)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	nodes := make([]Node, len(refs))
	for i, ref := range refs {
		nodes[i].ServerReference = ref
		for _, node := range m.referred {
			if node.ServerReference == ref {
				nodes[i] = node
			}
		}
	}
	return nodes
}

// ReferenceByPort returns the Server Reference of the node other for a client of a listener of
// this one, or "". addresses has those of all listeners here, by their names. The ServerReference
// of a node stands for the listener with its port, or for all if there is none. The other listeners
// are taken to have the same ports on both nodes if that one has.
func (m *Member) ReferenceByPort(listener string, addresses map[string]string, other Node) string {
	_, main := splitAddress(m.self.ServerReference)
	_, own := splitAddress(addresses[listener])
	hasMain := slices.ContainsFunc(slices.Collect(maps.Values(addresses)), func(addr string) bool {
		_, port := splitAddress(addr)
		return port != "" && port == main
	})
	if !hasMain || own == "" || own == main {
		return other.ServerReference
	}
	if host, port := splitAddress(other.ServerReference); port == main {
		return net.JoinHostPort(host, own)
	}
	return ""
}

// splitAddress returns empty texts unless addr is "host:port".
func splitAddress(addr string) (host, port string) {
	host, port, _ = net.SplitHostPort(addr)
	return host, port
}
