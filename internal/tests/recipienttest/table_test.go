package recipienttest

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
)

// Each cell of the table runs a case, or says why none can apply. To add a kind of recipient, write
// a recipient in rows_test.go, and add it to rows. Most of its cells can take a case from
// cases_test.go. TestEveryWayToGetMessagesHasARow fails until the public API and the rows agree.

// column is what all recipients must obey.
type column string

const (
	rightTaken      column = "a right is taken and given back"
	rightFiltered   column = "the same with filtering on delivery"
	rightWhileFull  column = "a right is taken while messages wait"
	prefixForgotten column = "the prefix of the tenant is forgotten"
	greedyTenant    column = "a second tenant takes all it can"

	queuedMessages    column = "limit of queued messages"
	queuedBytes       column = "limit of queued bytes"
	totalBytes        column = "limit of all queues"
	tenantBytes       column = "limit of the queues of a tenant"
	backlogBytes      column = "limit of the backlog"
	deadLetterBytes   column = "limit of dead letters"
	placesTaken       column = "limits of sessions, subscriptions and connections"
	packetSize        column = "limit of the size of a packet"
	settingsRolled    column = "a roll changes the settings"
	rollTakenBack     column = "a roll is taken back"
	consumerHangs     column = "the consumer hangs"
	consumerIsSlow    column = "the consumer falls behind"
	inExplain         column = "Explain"
	inLists           column = "the lists"
	inMetrics         column = "the metrics"
	emptyArguments    column = "empty arguments"
	impossibleFilters column = "impossible arguments"
)

// The limit of memory has no column, because it goes by the heap of the whole process.
var columns = []column{
	rightTaken, rightFiltered, rightWhileFull, prefixForgotten, greedyTenant,
	queuedMessages, queuedBytes, totalBytes, tenantBytes, backlogBytes, deadLetterBytes, placesTaken,
	packetSize, settingsRolled, rollTakenBack, consumerHangs, consumerIsSlow,
	inExplain, inLists, inMetrics, emptyArguments, impossibleFilters,
}

var rows = []*recipient{
	subscription, member, protectedClient, protectedGroup, sent, unnamed, named, declared, batched,
	bridged, ruled, postponed, streamReader, streamHandler, streamBatches,
}

// recipient is a row. Its messages are those for the topics below "t/". It passes each to
// scene.take, or gets it as an MQTT client.
type recipient struct {
	name string
	// api has the public names through which it gets messages, such as "shoal.Broker.Send".
	api []string
	// session is the ClientID of its session, without a tenant, or "" if it has none.
	session string
	// readsStream is set if its messages come from the stream "kept", which has settings.filters.
	readsStream bool

	// options returns what the recipient adds to the options of a node.
	options func(s *scene, n *node) []shoal.Option
	// run runs on each node until ctx ends.
	run func(ctx context.Context, s *scene, n *node) error
	// subscribe is called when an MQTT client has connected as the consumer. It is nil if the
	// program gets the messages.
	subscribe func(c *mqtttest.Client)
	// give sends a message on its way in a tenant. By default a client publishes it.
	give func(s *scene, tenant, topic, payload string) error

	cells map[column]cell
}

// variant completes a row that must behave like r.
func (r *recipient) variant(v *recipient) *recipient {
	v.session, v.readsStream, v.cells = r.session, r.readsStream, r.cells
	return v
}

// cell is a testCase, or cannotApply.
type cell interface{ isCell() }

// testCase runs in virtual time.
type testCase func(t *testing.T, r *recipient)

// cannotApply is a sentence that says why.
type cannotApply string

func (testCase) isCell()    {}
func (cannotApply) isCell() {}

func TestRecipients(t *testing.T) {
	for _, r := range rows {
		for _, name := range columns {
			t.Run(r.name+"/"+string(name), func(t *testing.T) {
				switch c := r.cells[name].(type) {
				case testCase:
					if name == rollTakenBack && r != bridged {
						longtest.Only(t, "it rolls a cluster twice")
					}
					synctest.Test(t, func(t *testing.T) { c(t, r) })
				case cannotApply:
					assert.Regexp(t, `^[A-Z].* .* .*\.$`, string(c), "say in a sentence why no case can apply")
				default:
					t.Error("the cell is empty")
				}
			})
		}
		assert.Len(t, r.cells, len(columns), "%s has a cell outside the columns", r.name)
	}
}
