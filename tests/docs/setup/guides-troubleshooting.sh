cortex init
