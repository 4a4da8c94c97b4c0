cortex init
cortex store "Invoices are sent on the 3rd"
python3 -c "import cortex.verify, shutil; shutil.copy(cortex.verify.__file__, '.')"
