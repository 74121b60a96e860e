package machine

// View itself reads topics, groups and jobs. Each other subject has a view of
// its own, so that a reader can depend on only the subjects that it needs.
// These views borrow and copy as View does.
type (
	// ErasureView reads the erasures of customers, and what they remove.
	ErasureView struct{ m *Machine }
	// HistoryView reads the histories of jobs.
	HistoryView struct{ m *Machine }
	// ScheduleView reads the schedules of all topics.
	ScheduleView struct{ m *Machine }
	// DeclarationView reads what apps have declared.
	DeclarationView struct{ m *Machine }
	// RetentionView reads which records are removed, and which may be.
	RetentionView struct{ m *Machine }
	// DuplicateView reads the producers' windows and the message ids, which
	// detect duplicates.
	DuplicateView struct{ m *Machine }
	// DelayView reads the due times of messages.
	DelayView struct{ m *Machine }
	// BudgetView reads the rate and concurrency limits of groups and keys.
	BudgetView struct{ m *Machine }
	// NameView reads the unique names of jobs.
	NameView struct{ m *Machine }
	// ResultView reads the stored results of jobs.
	ResultView struct{ m *Machine }
)

// Erasures returns the ErasureView.
func (v View) Erasures() ErasureView { return ErasureView(v) }

// History returns the HistoryView.
func (v View) History() HistoryView { return HistoryView(v) }

// Schedules returns the ScheduleView.
func (v View) Schedules() ScheduleView { return ScheduleView(v) }

// Declarations returns the DeclarationView.
func (v View) Declarations() DeclarationView { return DeclarationView(v) }

// Retention returns the RetentionView.
func (v View) Retention() RetentionView { return RetentionView(v) }

// Duplicates returns the DuplicateView.
func (v View) Duplicates() DuplicateView { return DuplicateView(v) }

// Delays returns the DelayView.
func (v View) Delays() DelayView { return DelayView(v) }

// Budgets returns the BudgetView.
func (v View) Budgets() BudgetView { return BudgetView(v) }

// Names returns the NameView.
func (v View) Names() NameView { return NameView(v) }

// Results returns the ResultView.
func (v View) Results() ResultView { return ResultView(v) }
