package host

// A guest has no files, so time.LoadLocation would know all zones in tests, and none on a node.
import _ "time/tzdata"
