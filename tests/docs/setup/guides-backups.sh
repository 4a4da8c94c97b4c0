cortex init
cortex store "Invoices are sent on the 3rd"
