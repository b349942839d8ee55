// Package topics validates and matches TopicNames and TopicFilters, and has data structures to
// search large numbers of them.
//
//   - [ValidateName], [ValidateFilter] and [ParseShare] check what a client has sent.
//   - [Match] compares a filter with a name, and [Covers] compares two filters.
//   - [Index] finds the values, such as subscriptions, whose filter matches a name.
//   - [Names] finds the names, such as those of retained messages, that match a filter.
//
// Names and filters are compared byte by byte, without normalisation [MQTT-4.7.3-4]. Levels may be
// empty: "/a" has two levels and does not match "a". Filters that start with a wildcard do not
// match names that start with '$' [MQTT-4.7.2-1]. The clauses are those of MQTT 5.0.
//
// # Complexity
//
// Index keeps filters without wildcards in hash tables, and the others in a trie whose nodes
// exist only where filters differ. A match visits each node of the trie at most once. The cost
// is therefore limited by the total length of the wildcard filters that have a common prefix
// with the name, and does not grow exponentially with the number of levels.
//
// Names is a balanced tree, sorted by levels, which is copied on write. A match jumps from one
// candidate to the next, with at most two searches for each stored name.
//
// Long names and filters, such as 65,535 slashes, are therefore safe. The caller should limit
// the number of filters that a client may have.
package topics
