package engine

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantees 7 and 11: x and y have the members of a shared group, and cannot take a message. Only
// if the queues on both are full, it is dropped, and at once. A message that is handed on from a
// session is kept waiting instead, since its session still has it.
func TestMessageThatIsPassedOnWhileQueuesAreFull(t *testing.T) {
	const group = "$share/g/t"
	for name, c := range map[string]struct {
		x, y    byte // their answers for two seconds, after which x takes the message
		patient bool
		takes   time.Duration
	}{
		"all are full":               {x: passFull, y: passFull},
		"one has room":               {x: passFull, y: passTaken},
		"a member moves":             {x: passMoving, y: passFull, takes: 2 * time.Second},
		"this is not known yet":      {x: passNone, y: passFull, takes: 2 * time.Second},
		"handed on, and all is full": {x: passFull, y: passFull, patient: true, takes: 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newSending(t, "x", "y")
				for _, node := range []string{"x", "y"} {
					n.state.SetRoute(node, group, fsm.Members{All: 1, Keep: 1})
				}
				began := time.Now()
				var asked []string
				n.c = calling{n.c, func(node string) ([]byte, error) {
					switch {
					case node == "y":
						return answer(c.y), nil
					case time.Since(began) >= 2*time.Second:
						return answer(passTaken), nil
					}
					return answer(c.x), nil
				}, &asked}
				p := &passing{
					msg: &core.Message{TopicName: "t", QoS: 1}, group: group, patient: c.patient,
					until: time.Now().Add(passPatience),
				}
				require.Equal(t, packets.Success, n.passOne(p))
				require.InDelta(t, c.takes, time.Since(began), float64(2*passPause))
				if c.takes == 0 && c.y == passFull {
					slices.Sort(asked)
					require.Equal(t, []string{"x", "y"}, asked)
				}
				n.cancel()
			})
		})
	}
}
