package redisconn

import (
	"context"
	"errors"
	"slices"

	"github.com/redis/rueidis"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// probeBuffer is the size of a probe's buffers. The default is half a megabyte.
const probeBuffer = 4 << 10

var errDemoted = errors.New("the primary has become a replica")

// probe asks a server whether it is there. Only one goroutine uses it.
type probe struct {
	option rueidis.ClientOption
	// needsPrimary makes a replica count as a failure, but only after wasPrimary: a source of users
	// may have the address of a replica.
	needsPrimary, wasPrimary bool

	client rueidis.Client // nil after a failure
	conns  *connections   // of client
}

// watch calls recovered at each answer that follows a failure, until ctx ends.
func (p *probe) watch(ctx context.Context, recovered func()) {
	defer p.disconnect()
	for failed := false; ; {
		err := p.ask(ctx)
		if err == nil && failed {
			recovered()
		}
		failed = err != nil
		pause := probeInterval
		if failed {
			pause = retryInterval
		}
		if !syncx.Sleep(ctx, pause) {
			return
		}
	}
}

// ask connects if necessary, and asks for the role of the server. After an error it disconnects.
func (p *probe) ask(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if p.client == nil {
		p.conns = new(connections)
	}
	stop := context.AfterFunc(ctx, p.conns.shut) // rueidis connects without a context
	defer stop()
	if p.client == nil {
		err = p.connect()
	}
	if err == nil {
		err = p.checkRole(ctx)
	}
	if err != nil {
		p.disconnect()
	}
	return err
}

func (p *probe) connect() error {
	option := p.conns.trackedIn(p.option)
	option.DisableRetry = true
	option.DisableCache = true
	option.PipelineMultiplex = -1
	option.ReadBufferEachConn, option.WriteBufferEachConn = probeBuffer, probeBuffer
	// The next attempt starts with another sentinel, since this one may be silent.
	p.option.InitAddress = slices.Concat(option.InitAddress[1:], option.InitAddress[:1])
	client, err := rueidis.NewClient(option)
	if err == nil {
		p.client = client
	}
	return err
}

// checkRole uses HELLO, which every user may call.
func (p *probe) checkRole(ctx context.Context) error {
	result := p.client.Do(ctx, p.client.B().Arbitrary("HELLO").Build())
	if err := result.NonRedisError(); err != nil {
		return err
	}
	fields, _ := result.AsMap() // a proxy may refuse the command, and that is an answer too
	value := fields["role"]
	role, _ := value.ToString()
	if role == "replica" && p.needsPrimary && p.wasPrimary {
		return errDemoted
	}
	p.wasPrimary = p.wasPrimary || role == "master"
	return nil
}

func (p *probe) disconnect() {
	if p.conns != nil {
		p.conns.shut()
	}
	if p.client != nil {
		p.client.Close()
		p.client = nil
	}
}
