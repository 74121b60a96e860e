package op

// Generation tells apart the topics that have had one id. It is 0 for the first
// of them, and otherwise the number of the entry that made the topic. A
// dead-letter topic NAME.dlq has that of NAME. Since version 4.
type Generation uint64
