package modeltest_test

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// script is a list of steps, of which the first is the set-up. Any such list is valid, since a step
// that is impossible at its turn does nothing.
type script []step

// step is one line of a script, such as "publish client=a topic=t/0 qos=1 retain". Each field but Do
// may be left out.
type step struct {
	// Do is single, cluster or shared in the first line. run.do has the others.
	Do     string
	Client string
	Node   int
	// Hurry lets the next step follow as soon as the clients have all packets that are due.
	Hurry bool

	// The set-up.
	Window    int // see shoal.WithBacklogWindow
	Latency   int // of the links or of the store, in milliseconds
	Snapshots bool
	// Behind sets the clocks two hours back, until the step "clock". With a fault that ends all nodes,
	// it does so while they are down.
	Behind          bool
	PerSubscription bool
	QueueQoS0       bool
	Intercept       bool // a hook allows each delivery
	Strategy        int  // a shoal.SharedStrategy
	Users           bool // each client has a built-in user; the client "x:a" is a in the tenant x
	Filter          bool // with Users, see builtin.Config.FilterOnDelivery
	Queue           int  // a limit for the messages of each queue
	Protect         bool // some queues refuse publishers while they are full; see protectedIn
	Codes           bool // they do so with reason codes; see shoal.WithRefusalCodes
	Tell            bool // with Queue, a client is told when its queue has dropped a message

	// A set-up with Stream has the steps of streamRun.do. It and the step "settings" have the filters of
	// the stream in Topic. With a Client, a Handler reads the history of that client's tenant. In a fault,
	// During is how many messages the program publishes meanwhile.
	Stream   bool
	MaxAge   int // in seconds
	MaxBytes int
	Oldest   bool   // a full queue drops its oldest messages
	Total    int    // a limit for the bytes of all queues
	Start    string // of "read"; see modeltest.Reader.Subscribe
	Overlap  bool   // "read" also makes an ordinary subscription to the same topics

	// CONNECT. With a Topic it has a will, to which the fields of PUBLISH apply.
	Version int // the protocol level; 5 by default
	Clean   bool
	Expiry  int  // of the session, in seconds; also for DISCONNECT, where -1 sends 0
	Receive int  // the Receive Maximum
	Small   bool // a Maximum Packet Size that only messages without a Size fit
	Aliases int
	Manual  bool // the client acknowledges only in the step "ack"
	Delay   int  // of the will, in seconds
	During  int  // how many messages the client p publishes before the CONNACK has come

	// SUBSCRIBE and UNSUBSCRIBE, whose filters are in Topic, separated by commas. The operator's steps
	// "remove" and "deny" have theirs there too.
	NoLocal     bool
	AsPublished bool
	Handling    int
	ID          int

	// PUBLISH. A * in the topic stands for a number that counts from 0 to More.
	Topic      string
	QoS        int
	Retain     bool
	Empty      bool
	Size       int
	Lifetime   int // the Message Expiry Interval
	Properties bool
	Open       bool   // the PUBREL waits for the step "release"
	Fault      string // hits the client's node after Millis, whether the PUBREC has come or not
	Waits      bool   // a publisher stays while it waits, and the others acknowledge their messages; else it leaves
	Dup        bool   // a PUBLISH that is repeated has DUP

	// Excess, in the set-up, lets the broker hold one message for each client. With Waits, the client
	// sends a second one, and with Back it then connects again.
	Excess bool

	More    int  // how many more messages are published or acknowledged
	Refuse  bool // "ack" sends an error; "disconnect" asks for the will; "deny" denies the will too
	Away    bool // "program" publishes on the node that is away
	Partly  bool // "deny" leaves out modeltest.SparedTopic
	Foreign bool // "send" gives the topic the prefix of another tenant, or none
	Back    bool // the clients of a failed node return after Millis, without waiting for their wills
	Millis  int  // of a sleep, or for which a broker stays down
}

func (s step) connects() bool { return s.Do == "connect" || s.Do == "heal" || s.Do == "knock" }

func (s step) String() string {
	words := []string{s.Do}
	for field, value := range reflect.ValueOf(s).Fields() {
		if field.Name != "Do" && !value.IsZero() {
			word := fmt.Sprintf("%s=%v", strings.ToLower(field.Name), value)
			words = append(words, strings.TrimSuffix(word, "=true"))
		}
	}
	return strings.Join(words, " ")
}

func (s script) String() string {
	var text strings.Builder
	for _, step := range s {
		fmt.Fprintln(&text, step)
	}
	return text.String()
}

// parseScript reads what String has written. It skips lines that start with #.
func parseScript(text string) (s script, err error) {
	for i, line := range strings.Split(text, "\n") {
		words := strings.Fields(line)
		if len(words) == 0 || strings.HasPrefix(line, "#") {
			continue
		}
		next := step{Do: words[0]}
		for _, word := range words[1:] {
			name, value, hasValue := strings.Cut(word, "=")
			if !hasValue {
				value = "true"
			}
			field := reflect.ValueOf(&next).Elem().FieldByNameFunc(func(field string) bool {
				return strings.EqualFold(field, name)
			})
			if !field.IsValid() {
				return nil, fmt.Errorf("line %d: %q is not a field of the type step", i+1, name)
			}
			if _, err := fmt.Sscan(value, field.Addr().Interface()); err != nil {
				return nil, fmt.Errorf("line %d: %s: %w", i+1, word, err)
			}
		}
		s = append(s, next)
	}
	return s, nil
}

// shrink leaves out steps and then fields, as long as the script fails. The order of goroutines
// differs from run to run, so it does not rely on a script failing each time.
func shrink(s script, fails func(script) bool) script {
	for size := len(s) / 2; size > 0; size /= 2 {
		for end := len(s); end > size; end -= size {
			if shorter := slices.Delete(slices.Clone(s), end-size, end); fails(shorter) {
				s = shorter
			}
		}
	}
	for i := range s {
		for field, value := range reflect.ValueOf(s[i]).Fields() {
			needed := slices.Contains([]string{"Do", "Client", "Stream"}, field.Name) || field.Name == "Topic" && !s[i].connects()
			if needed || value.IsZero() {
				continue
			}
			simpler := slices.Clone(s)
			reflect.ValueOf(&simpler[i]).Elem().FieldByIndex(field.Index).SetZero()
			if fails(simpler) {
				s = simpler
			}
		}
	}
	return s
}
