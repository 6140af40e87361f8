package mtm

// CatalogChange says that a committed transaction may have created, altered or dropped a relation, function, type or operator.
type CatalogChange struct {
	Database uint32 // its OID
	XID      uint32 // of the transaction
	OID      uint32 // of the object; it may be that of none
}

// AllObjects as the OID of a CatalogChange says that any object of the database may have changed.
const AllObjects = 0

// CatalogMark is a place in a node's series of CatalogChanges. The zero value is before all.
type CatalogMark uint64
