package limits

// The limits that many share, and the access rules. These are the values of a metric's label.
const (
	CauseTotal       = "total"
	CauseTenant      = "tenant"
	CauseSystemQueue = "bridge_or_subscription"
	CauseDeadLetters = "dead_letters"
	CauseRetained    = "retained"
	CauseMemory      = "memory"
	CauseAccessRules = "access_rules"
)

// CauseShards is why a single broker refuses QoS 2 on a store with shards. It has no metric.
const CauseShards = "shards"

// CauseStore is why publishers wait while the store fails or the backlog is at its limit. It has no
// metric.
const CauseStore = "store"

// CauseAuthorizer is why publishers wait while their permissions cannot be checked. It has no
// metric.
const CauseAuthorizer = "authorizer"

// Cause says which limit has dropped or refused a message. The zero value is none that many share.
type Cause struct {
	Limit string
	Whose string // the tenant, or the ClientID of a queue that may refuse, or ""
}

// CauseOfAccount returns the cause for the limit of an account.
func CauseOfAccount(a *Account) Cause {
	if a.Tenant() == "" {
		return Cause{Limit: CauseTotal}
	}
	return Cause{CauseTenant, a.Tenant()}
}

// CauseOfQueue returns the cause for a full queue that may refuse.
func CauseOfQueue(clientID string) Cause { return Cause{CauseSystemQueue, clientID} }
