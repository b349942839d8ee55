package engine

import "github.com/shoalmq/shoal/topics"

// work is the node's part of the working memory for a batch of packets.
type work struct {
	came   forwarded // the decoded message of another node
	store  storeView // for messages from another node
	remote topics.Recent[route]
	sends  []send
	shares []shareNode
}

// workOf returns the node's part of sc.
func workOf(sc *scratch) *work {
	w, ok := sc.ext.(*work)
	if !ok {
		w = new(work)
		sc.extend(w)
	}
	return w
}

func (w *work) reset() {
	w.came, w.store = forwarded{}, storeView{} // they refer to a batch
	w.remote.Forget()
	clear(w.shares[:cap(w.shares)])
}

// sendTo returns the entry of sends for a node, which it adds if there is none.
func (w *work) sendTo(p *peerQueue) *send {
	for i := range w.sends {
		if w.sends[i].peer == p {
			return &w.sends[i]
		}
	}
	w.sends = append(w.sends, send{peer: p})
	return &w.sends[len(w.sends)-1]
}
