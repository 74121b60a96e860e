package op

// Generation tells apart the topics that have had one id. It is 0 for the first
// of them, and otherwise the number of the entry that made the topic. A twin
// has that of its source. Since version 4.
type Generation uint64
