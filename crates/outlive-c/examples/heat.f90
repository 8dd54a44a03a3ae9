! The heat equation. `heat NAME` continues where its predecessor died, with the same result.
program heat
  use, intrinsic :: iso_c_binding
  use, intrinsic :: iso_fortran_env, only: output_unit
  use outlive
  implicit none
  integer, parameter :: n = 256, steps = 400
  type(outlive_heap) :: heap
  character(200) :: name
  integer(c_int64_t), pointer :: step
  real(c_double), pointer :: u(:, :)

  call get_command_argument(1, name)
  call heap%own(name, size=2_c_size_t**20, roots=[outlive_array('u', 0.0_c_double, [n, n])])
  call c_f_pointer(heap%root('step', 8_c_size_t), step)
  call c_f_pointer(heap%root('u', 8_c_size_t*n*n), u, [n, n])
  if (step == 0) u(:, 1) = 100

  do while (step < steps)
    u(2:n-1, 2:n-1) = (u(:n-2, 2:n-1) + u(3:, 2:n-1) + u(2:n-1, :n-2) + u(2:n-1, 3:))/4
    step = step + 1
    if (mod(step, 10_c_int64_t) /= 0) cycle
    call heap%commit()
    call heap%wait()
    print '(i0)', step
    flush (output_unit)
  end do
  print '(a, z16.16)', 'parity ', iparity(transfer(u(:n/2, :), [0_c_int64_t]))
  call heap%close()
end program
