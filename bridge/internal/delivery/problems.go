package delivery

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
)

// Problems combines the problems of a bridge's parts, such as its directions, into the one problem
// of its status. So a part that works does not clear the problem of another. It also decides which
// errors are worth a line in the log. All methods may be called concurrently.
type Problems struct {
	Host *shoal.BridgeHost

	mu       sync.Mutex
	parts    []part // the oldest first
	lines    int    // that were logged since there was last no problem
	loggedAt time.Time
}

type part struct {
	name, text string
	logged     string // the last text that was logged
}

const (
	// firstLines is how many different errors are logged at once. Then it is one a minute, because
	// their texts may never repeat.
	firstLines = 5
	// shownParts is how many problems the status spells out.
	shownParts = 3
)

// Set records the problem of a part. It reports whether the caller should log err.
func (p *Problems) Set(name string, err error) (log bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := p.index(name)
	if i < 0 {
		i = len(p.parts)
		p.parts = append(p.parts, part{name: name})
	}
	it := &p.parts[i]
	it.text = err.Error()
	p.show()
	if it.text == it.logged || p.lines >= firstLines && time.Since(p.loggedAt) < time.Minute {
		return false
	}
	it.logged = it.text
	p.lines++
	p.loggedAt = time.Now()
	return true
}

// Clear ends the problem of a part, if it has one. It reports whether the caller should log that.
func (p *Problems) Clear(name string) (log bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := p.index(name)
	if i < 0 {
		return false
	}
	log = p.parts[i].logged != ""
	p.parts = slices.Delete(p.parts, i, i+1)
	if len(p.parts) == 0 {
		p.lines = 0
	}
	p.show()
	return log
}

func (p *Problems) index(name string) int {
	return slices.IndexFunc(p.parts, func(it part) bool { return it.name == name })
}

// show updates the status. The caller holds p.mu.
func (p *Problems) show() {
	if len(p.parts) == 0 {
		p.Host.SetProblem(nil)
		return
	}
	var texts []string
	for _, it := range p.parts[:min(len(p.parts), shownParts)] {
		texts = append(texts, it.text)
	}
	if more := len(p.parts) - shownParts; more > 0 {
		texts = append(texts, fmt.Sprintf("and %d more", more))
	}
	p.Host.SetProblem(errors.New(strings.Join(texts, "; ")))
}
