package wiring

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/state/naming"
)

const (
	refusingSetting = "WithRefuseWhenFull (limits.refuse-when-full)"
	droppingSetting = "WithDropWhenFull (limits.drop-when-full)"
)

// describe describes the Application for the status.
func (p *Application) describe() inspect.Wiring {
	w := inspect.Wiring{
		Problems: p.Services.Problems(), Services: p.Services.declaredNames(),
		Filters: make(map[string][]string), Passing: make(map[string][]string),
		Readers: make(map[string]naming.StreamFilter), Settings: maps.Clone(p.cfg.Settings),
	}
	refusing, dropping := p.b.Refusing()
	w.Settings[refusingSetting] = describeNames(refusing)
	w.Settings[droppingSetting] = describeNames(dropping)
	p.describeDeclared(&w)
	w.Warnings = append(w.Warnings, p.protectionWarnings()...)
	p.Consumers.Describe(&w)
	p.describeBacklogs(&w)
	p.Subscriptions.describe(&w, onNode(p.b))
	p.describeExtensions(&w)
	w.Problems = append(w.Problems, p.gateProblems()...)
	if problem := p.b.StoreDegraded(); problem != "" {
		w.Problems = append(w.Problems, problem)
	}
	w.Warnings = append(w.Warnings, p.cfg.StoreWarnings()...)
	for _, name := range p.cfg.Handlers {
		w.Others = append(w.Others, "the publish handler "+name)
	}
	p.Bridges.addTo(&w)
	return w
}

// describeDeclared adds the consumers of shoal.WithSubscription.
func (p *Application) describeDeclared(w *inspect.Wiring) {
	limits := p.b.Limits()
	for _, c := range p.cfg.Consumers {
		name := "the subscription " + c.Name
		w.Filters[name] = c.Filters
		w.Settings["the queue of "+name+" (WithLimits)"] = fmt.Sprint(
			cmp.Or(c.Options.QueuedMessages, limits.QueuedMessages),
			cmp.Or(c.Options.QueuedBytes, limits.QueuedBytes))
		if remedy := p.cfg.RemedyForNoStore(); remedy != "" {
			w.Warnings = append(w.Warnings, name+" has its messages only in memory: "+remedy)
		}
	}
}

func (p *Application) describeExtensions(w *inspect.Wiring) {
	for _, x := range p.extensions {
		settings, warnings := x.Wiring(p.cfg.RemedyForNoStore())
		maps.Copy(w.Settings, settings)
		w.Others = append(w.Others, slices.Sorted(maps.Keys(settings))...)
		w.Warnings = append(w.Warnings, warnings...)
	}
}

func describeNames(names []string) string {
	slices.Sort(names)
	return fmt.Sprint(slices.Compact(names))
}

// describeBridges describes the bridges, and all others with dead letters on this node.
func (p *Application) describeBridges() []inventory.Bridge {
	return slices.Concat(p.Bridges.Describe(), p.Consumers.asBridges(), p.leftLetters())
}

// leftLetters implements inventory.Source.LeftLetters.
func (p *Application) leftLetters() (list []inventory.Bridge) {
	p.b.Sessions().From(naming.DeadLettersPrefix, func(s *engine.Session) bool {
		name, hasLetters := strings.CutPrefix(s.ClientID(), naming.DeadLettersPrefix)
		if !hasLetters || p.KeepsDeadLetters(name) {
			return hasLetters
		}
		if n, bytes := p.b.QueueSize(s.ClientID()); n > 0 {
			list = append(list, inventory.Bridge{
				Name: name, State: string(BridgeStopped), DeadLetters: n, DeadLetterBytes: bytes,
			})
		}
		return true
	})
	return list
}
