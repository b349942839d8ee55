package modeltest_test

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/testkit/leaktest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func TestMain(m *testing.M) {
	engine.PageSmallSharedBacklogs.Store(true)
	longtest.NotShort()
	longtest.CollectLess()
	longtest.OneCore()
	leaktest.Main(m)
}

// TestScripts runs the scripts that have shown a fault. The quick test runs some of them, and
// the long one runs each in all set-ups.
func TestScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range longtest.Some(t, 16, files) {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			s, err := parseScript(string(text))
			require.NoError(t, err)
			for _, s[0].Do = range longtest.Or(t, []string{s[0].Do}, setUps) {
				report(t, s, play(t, s))
			}
		})
	}
}

// TestSeeds runs the first seeds in each set-up, or the one that MODEL_SEED names.
func TestSeeds(t *testing.T) {
	first, count := uint64(1), longtest.Or[uint64](t, 1, 30)
	if text := os.Getenv("MODEL_SEED"); text != "" {
		var err error
		first, err = strconv.ParseUint(text, 10, 64)
		require.NoError(t, err, "MODEL_SEED")
		count = 1
	}
	for _, setUp := range setUps {
		for i := range count {
			trySeed(t, setUp, first+i)
		}
	}
}

// TestFixedSeeds runs the seeds that have shown a fault for which there is no short script.
func TestFixedSeeds(t *testing.T) {
	longtest.Only(t, "each seed takes a second")
	trySeed(t, "cluster", 1798849963355561) // two runs of a node have the same incarnation
	trySeed(t, "single", 1798849963356108)  // of two equal messages, the first one expires
	trySeed(t, "single", 1799042986025335)  // a message expires while Send waits for room
}

// TestStreamSeeds runs the first seeds whose scripts are about a stream.
func TestStreamSeeds(t *testing.T) {
	for setUp, count := range longtest.Or(t, map[string]int{"single": 3},
		map[string]int{"single": 12, "cluster": 1, "shared": 1}) {
		for seed := uint64(1); count > 0; seed++ {
			if themeOf(seed) == "streams" {
				trySeed(t, setUp, seed)
				count--
			}
		}
	}
}

// TestNewSeeds runs new seeds for MODEL_TIME, of which each set-up gets the same share.
func TestNewSeeds(t *testing.T) {
	if os.Getenv("MODEL_TIME") == "" {
		t.Skip("make model runs it")
	}
	limit, err := time.ParseDuration(os.Getenv("MODEL_TIME"))
	require.NoError(t, err, "MODEL_TIME")
	chosen := setUps
	if name := os.Getenv("MODEL_SETUP"); name != "" {
		chosen = strings.Split(name, ",")
	}
	spent := make(map[string]time.Duration)
	scripts := make(map[string]int)
	gaps := make(map[string]int)
	began := time.Now()
	for seed := uint64(began.UnixMicro()); time.Since(began) < limit; seed++ {
		if !strings.Contains(cmp.Or(os.Getenv("MODEL_THEME"), themeOf(seed)), themeOf(seed)) {
			continue
		}
		setUp := slices.MinFunc(chosen, func(a, b string) int { return cmp.Compare(spent[a], spent[b]) })
		start := time.Now()
		for name, n := range trySeed(t, setUp, seed).gaps {
			gaps[name] += n
		}
		spent[setUp] += time.Since(start)
		scripts[setUp]++
	}
	t.Logf("scripts: %v; accepted gaps: %v", scripts, gaps)
}

// trySeed runs the script of a seed. After a difference, it shrinks the script for MODEL_SHRINK.
func trySeed(t *testing.T, setUp string, seed uint64) (o outcome) {
	t.Helper()
	limit, err := time.ParseDuration(cmp.Or(os.Getenv("MODEL_SHRINK"), "1m"))
	require.NoError(t, err, "MODEL_SHRINK")
	passed := t.Run(fmt.Sprint(setUp, "/", seed), func(t *testing.T) {
		s := generate(setUp, seed)
		o = play(t, s)
		if o.difference != nil {
			began := time.Now()
			s = shrink(s[:min(len(s), o.steps+1)], func(shorter script) bool {
				if time.Since(began) > limit {
					return false
				}
				next := play(t, shorter)
				if kindOf(next.difference) != kindOf(o.difference) {
					return false
				}
				o = next
				return true
			})
		}
		report(t, s, o)
	})
	if !passed {
		t.Logf("again: MODEL_SEED=%d go test ./internal/tests/modeltest -run TestSeeds/%s -count=10 -failfast",
			seed, setUp)
	}
	return o
}

// kindOf returns the text of a difference up to its colon.
func kindOf(difference error) string {
	kind, _, _ := strings.Cut(fmt.Sprint(difference), ":")
	return kind
}

// report fails the test for a difference, and for a gap that the manual does not have.
func report(t *testing.T, s script, o outcome) {
	t.Helper()
	if o.difference != nil {
		t.Errorf("%v\n\nThe script:\n%v\nThe packets:\n%s", o.difference, s, strings.Join(o.trace, "\n"))
	}
	var manual string
	for _, page := range []string{"gaps.md", "access.md"} {
		text, err := os.ReadFile("../../../docs/" + page)
		require.NoError(t, err)
		manual += string(text)
	}
	for name := range o.gaps {
		// A gap is an item of a list, or a row of the table of what MQTT allows.
		if !strings.Contains(manual, "\n- `"+name+"`: ") && !strings.Contains(manual, "| `"+name+"` |") {
			t.Errorf("the model has accepted the gap %s, which the manual does not have", name)
		}
	}
}

// Without these, no script might ever reach such a state.
func TestScriptsReachEachWayToWait(t *testing.T) {
	const full = `single latency=1 queue=2 protect excess
subscribe client=b topic=t/will/# qos=1
connect client=a node=2 expiry=3600 manual
subscribe client=a topic=t/+ qos=1
connect client=p topic=t/will qos=1
publish client=p topic=t/* qos=1 more=1
`
	for text, want := range map[string]string{
		full + "program topic=t/0 waits":                            "the message of the program is released",
		full + "publish client=p topic=t/0 qos=1 waits excess":      "b < PUBLISH",
		full + "publish client=p topic=t/0 qos=1 waits excess back": "p < DISCONNECT",
		`single users
subscribe client=a topic=t/#,$share/x/jobs/# qos=1
subscribe client=b topic=$share/x/jobs/# qos=1
ambiguous client=a`: "a < PUBLISH",
	} {
		s, err := parseScript(text)
		require.NoError(t, err)
		for _, s[0].Do = range longtest.Some(t, 2, setUps) {
			o := play(t, s)
			report(t, s, o)
			require.Contains(t, strings.Join(o.trace, "\n"), want)
		}
	}
}

// Without this, no script might ever reach a release.
func TestScriptFollowsAHeldMessageToItsRelease(t *testing.T) {
	s, err := parseScript(`single latency=1 queue=2 protect
connect client=a node=2 expiry=3600 manual
subscribe client=a topic=t/# qos=2
publish client=p topic=t/* qos=2 more=1
publish client=p topic=t/* qos=2 more=2 waits`)
	require.NoError(t, err)
	for _, s[0].Do = range setUps {
		o := play(t, s)
		report(t, s, o)
		require.Contains(t, strings.Join(o.trace, "\n"), "the message of p is released")
	}
}
