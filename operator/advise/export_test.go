package advise

const (
	CannotRun      = cannotRun
	NeedsOneWriter = needsOneWriter
	NeedsSetting   = needsSetting
	OIDsUnknown    = oidsUnknown
	OtherDatabases = otherDatabases
	RunsUnchanged  = runsUnchanged
	StatementsNone = statementsNone
)

type Conclusion = conclusion
