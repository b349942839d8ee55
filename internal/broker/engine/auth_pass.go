package engine

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/packets"
)

// An Authorizer tells only the present rights. If a right is taken away, a broadcast is published,
// and the right is given back, a session that is checked after all that would get the broadcast. So
// a broadcast is acknowledged only when all sessions have been checked since the last change.

const (
	// passPatience limits that wait, from the change on.
	passPatience = 5 * time.Second
	// maxPassSessions is the number of sessions above which no publisher waits, because the checks
	// would not end in time anyway.
	maxPassSessions = 50_000
)

// rightsPass is the check of all sessions after a change of rights.
type rightsPass struct {
	over context.Context
	end  context.CancelFunc
}

func (b *Broker) awaitsPasses() bool {
	return b.hasAuthorizer() && b.sessions.records.Len() <= maxPassSessions
}

// beginPass also ends the previous pass, whose rights nobody can learn any more.
func (b *Broker) beginPass() {
	var p rightsPass
	p.over, p.end = context.WithTimeout(context.Background(), passPatience)
	if old := b.rightsPass.Swap(&p); old != nil {
		old.end()
	}
}

// awaitPass makes an acknowledgement wait for the end of the present pass.
func (b *Broker) awaitPass(a *ack.Pending) {
	if p := b.rightsPass.Load(); p != nil && p.over.Err() == nil && b.awaitsPasses() {
		a.Add()
		context.AfterFunc(p.over, func() { a.Finish(packets.Success) })
	}
}
